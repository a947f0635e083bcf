// The program that runs in an application's process. It loads the application's module, answers the node's calls one
// at a time on file descriptor 3, and checks the form of each result. launch.ts starts it.
//
// The checks here give the author a clear message. They protect nothing, because the application shares this process;
// the node checks every answer again (return-schemas.ts). An exception in `admit` or `query` becomes a refusal, because
// anybody can choose the input of those calls. Any other exception is reported, and no further call is answered.
// Damage is never a refusal: the node must learn of it, whichever call has found it.

import { writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { pathToFileURL } from 'node:url';
import { Worker } from 'node:worker_threads';
import { toHex } from '../../crypto/bytes.ts';
import { codeSchema } from '../../daemon/inspect/why/schema.ts';
import { allowRequestedDebugger } from '../../daemon/process/debugger.ts';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import { installSignalHandlers } from '../../daemon/process/signals.ts';
import { canExecuteVersion, describeNamedVersion, splitNamedVersion } from '../../protocol/chain/app.ts';
import type { Application, Executed, OrderedBlock, Position, Refusal, Snapshots } from '../contract/application.ts';
import { SKIPPED, transactionHashHex, withoutSkipped } from '../contract/skips.ts';
import { TRIAL_PATH } from '../contract/values.ts';
import {
  type Call,
  CHUNK_BYTES_MAX,
  type Return,
  type ToApp,
  unpackKeys,
  unpackTransactions,
  WATCH_FD,
} from './calls.ts';
import { codeHashOf } from './code-hash.ts';
import { HelperPrograms, OwnTransactions } from './context.ts';
import { createExportSnapshots } from './export-snapshots.ts';
import { CALL_JSON_MAX, readFrames, sendFrame } from './frames.ts';
import { registerSynodImportHook } from './import-hook.ts';
import { killMarkedProcesses } from './process-tree.ts';

type CallOf<Method> = Extract<Call, { method: Method }>;

const PROGRESS_MS = 20;

allowRequestedDebugger();
installSignalHandlers({ hold: false });
registerSynodImportHook();

let app: Application;
let position: Position;
let loadedCode: Parameters<typeof canExecuteVersion>[0];
let appSnapshots: Snapshots | undefined;
const programs = new HelperPrograms();
const ownTransactions = new OwnTransactions((submit) => sendToNode({ submit }));
/** The block and the index of the transaction that is being executed, or -1. The watching thread reads them. */
const currentTransaction = new Float64Array(new SharedArrayBuffer(16)).fill(-1);
let indexes: readonly number[] | undefined;
/** The transactions of the present block, if the node watches that block. */
let watched: readonly Uint8Array[] | undefined;
let lowest = 0;
/** The quorum's clock minus the monotonic one. */
let aheadMs: number | null = null;
let nodeStatus: { readonly notReady: string | null; readonly at: number } = { notReady: 'replaying', at: 0 };
/** A node that has sent no status for this long is frozen. */
const SILENT_MS = 5_000;
const whyNotReady = () => nodeStatus.notReady ?? (performance.now() - nodeStatus.at > SILENT_MS ? 'node-silent' : null);
/** Null from the moment at which the chain is permissioned. */
let permissionListeners: (() => void)[] | null = [];
const onPermissioned = (listener: () => void) => void (permissionListeners?.push(listener) ?? listener());
let restoring: { readonly chunks: PassThrough; readonly done: Promise<Position> } | undefined;

function assertContract(condition: unknown, rule: string): asserts condition {
  if (!condition) throw new Error(rule);
}

function validatePosition(returned: Position, height = returned?.height): Position {
  assertContract(
    returned?.hash instanceof Uint8Array && returned.hash.length === 32,
    'return a position with a hash of 32 bytes',
  );
  assertContract(Number.isSafeInteger(height) && height >= 0, 'return a position with a whole height');
  assertContract(returned.height === height, `return the height ${height}, not ${returned.height}`);
  return { height, hash: new Uint8Array(returned.hash) };
}

function validateDurableHeight({ height, durable = height }: Executed): number {
  assertContract(
    Number.isSafeInteger(durable) && durable >= 0 && durable <= height,
    'return a `durable` from 0 to the height',
  );
  return durable;
}

const fitsInChunk = (bytes: unknown): boolean => bytes instanceof Uint8Array && bytes.length <= CHUNK_BYTES_MAX;
const refusalCodeOf = ({ refused }: Refusal): string => String(refused).slice(0, 64);

function validateBindingHash(hash: Uint8Array | undefined): string | undefined {
  assertContract(
    hash === undefined || hash?.length === 32,
    'return a `chainId` and a `blockHash` of 32 bytes, or none',
  );
  return hash && toHex(hash);
}

function requireSnapshots(): Snapshots {
  assertContract(appSnapshots, 'the application has no snapshots');
  return appSnapshots;
}

async function openApp({ module, chain, pinned, options, maySubmit }: CallOf<'open'>) {
  const edited =
    'app-edited: the files have changed; put them back, or restart `synod app serve` or, without that, the node';

  // The hash is checked before and after the import, because the files may change in between.
  const hash = codeHashOf(module);
  assertContract(hash === (pinned ?? hash), edited);
  const { default: Ledger } = await import(pathToFileURL(module).href);
  assertContract(codeHashOf(module) === hash, edited);
  assertContract(typeof Ledger === 'function', 'make the class of the application the default export');
  app = new Ledger();

  const { start, fail } = programs;
  const time = () => (aheadMs === null ? null : Math.floor(performance.now() + aheadMs));
  const { submit, tick } = ownTransactions;
  const node = maySubmit ? { submit, tick, lowest: () => lowest, time, whyNotReady, onPermissioned } : undefined;
  const opened = await app.open({
    settings: '{}',
    ...chain,
    options,
    progress: reportProgress,
    executing: reportCurrentTransaction,
    start,
    fail,
    node,
  });

  const code = {
    name: app.name ?? 'app',
    versions: app.versions ?? [1],
    hash,
    ...(app.canKeepIds && { canKeepIds: true }),
  };
  assertContract(
    codeSchema.safeParse(code).success,
    'give a `name` of a-z, 0-9 and -, and 1 to 256 whole `versions` from 1 on',
  );
  loadedCode = code;
  position = validatePosition(opened);

  assertContract(!app.export === !app.import, 'implement both `export` and `import`, or neither');
  appSnapshots = app.snapshots ?? createExportSnapshots(app, chain.directory, () => position);

  const binding = { chainId: validateBindingHash(opened.chainId), blockHash: validateBindingHash(opened.blockHash) };
  return {
    position,
    durable: validateDurableHeight(opened),
    code,
    binding,
    has: {
      admit: !!app.admit,
      query: !!app.query,
      snapshots: !!appSnapshots,
      verify: !!appSnapshots?.verify,
      healing: !!app.healing,
    },
  };
}

function reportCurrentTransaction(transaction: number | Uint8Array | null): void {
  currentTransaction[1] = typeof transaction === 'number' ? (indexes?.[transaction] ?? transaction) : -1;
  if (watched === undefined) return;
  const bytes = typeof transaction === 'number' ? watched[transaction] : transaction;
  // The write blocks, so the line outlasts any end of this process.
  writeSync(WATCH_FD, `${bytes ? transactionHashHex(bytes) : 'nothing'}\n`);
}

function unpackBlock(call: CallOf<'execute'>): OrderedBlock {
  const { height, hash, time, version, settings, skipped } = call;
  return {
    height,
    hash,
    time,
    ...splitNamedVersion(version),
    settings,
    transactions: unpackTransactions(call.packed),
    submitters: unpackKeys(call.submitters),
    ...(call.indexes && { indexes: JSON.parse(call.indexes) }),
    membership: call.membership,
    ...(skipped && { skipped }),
  };
}

async function executeBlock(call: CallOf<'execute'>) {
  const { height, version } = call;
  assertContract(height === position.height + 1, `block ${height} does not follow ${position.height}`);
  assertContract(
    canExecuteVersion(loadedCode, version),
    `block ${height} has ${describeNamedVersion(version)}, which is not in \`versions\`, or needs \`canKeepIds\``,
  );

  // Leave out the transactions that the operators have skipped, unless the application refuses them itself.
  const whole = unpackBlock(call);
  const { kept: block, isSkipped } = app.refusesSkipped ? { kept: whole, isSkipped: [] } : withoutSkipped(whole);
  const transactionCount = block.transactions.length;

  // The application's context and the watching thread read these during the block.
  currentTransaction[0] = height;
  indexes = block.indexes;
  lowest = call.lowest ?? 0;
  watched = call.isWatched ? block.transactions : undefined;

  const executed = await app.execute(block);
  reportCurrentTransaction(null);
  position = validatePosition(executed, height);

  // The node expects one code for each transaction that it has sent, so the skipped ones get theirs here.
  const { results } = executed;
  assertContract(
    results === undefined || results.length === transactionCount,
    'return one result for each transaction',
  );
  const codes = results?.map((each) => (each === 'applied' ? 0 : refusalCodeOf(each)));
  for (const [index, wasSkipped] of isSkipped.entries()) if (wasSkipped) codes?.splice(index, 0, SKIPPED.refused);

  return {
    ...position,
    durable: validateDurableHeight(executed),
    codes: codes && JSON.stringify(codes),
    timerThrew: executed.timerThrew === true,
    debtSeconds: executed.debtSeconds,
  };
}

async function admitTransactions({ packed }: CallOf<'admit'>) {
  for (const [index, transaction] of unpackTransactions(packed).entries()) {
    const pending = app.admit?.(transaction) ?? 'valid';
    const judgement = pending === 'valid' ? pending : await pending;
    if (judgement !== 'valid') return { refused: refusalCodeOf(judgement), index };
  }
  return 'valid';
}

async function queryApp({ path, data }: CallOf<'query'>) {
  const reply = app.query === undefined ? { refused: 'no-queries' } : await app.query(path, data);
  if ('refused' in reply) return { refused: refusalCodeOf(reply) };

  const { value, proof } = reply;
  assertContract(
    (value === null || fitsInChunk(value)) && (proof === undefined || fitsInChunk(proof)),
    'return 1 MiB of bytes at most',
  );
  return { ...position, value, proof };
}

async function restoreNextChunk({ snapshot, chunk }: CallOf<'restore'>) {
  if (restoring === undefined) {
    const chunks = new PassThrough({ objectMode: true, highWaterMark: 1 });
    restoring = { chunks, done: Promise.resolve(requireSnapshots().restore(snapshot, chunks)) };
  }

  const { chunks, done } = restoring;
  if (chunk !== null) return void (await Promise.race([done, new Promise((taken) => chunks.write(chunk, taken))]));

  chunks.end();
  position = validatePosition(await done, snapshot.height);
  restoring = undefined;
  return position;
}

const isDamage = (error: unknown): boolean => Object(error).code === 'state-damaged';

/** Strangers choose the input of `admit` and `query`, so an exception there must not end the process. */
function exceptionToRefusal(error: unknown, isExpected = false) {
  if (isDamage(error)) throw error;
  if (!isExpected) process.stderr.write(`${String(error)}\n`);
  return { refused: 'app-threw' };
}

async function handleCall(call: Call): Promise<unknown> {
  switch (call.method) {
    case 'open':
      return openApp(call);
    case 'execute':
      return executeBlock(call);
    case 'admit':
      return admitTransactions(call).catch(exceptionToRefusal);
    case 'query':
      return queryApp(call).catch((error) => exceptionToRefusal(error, call.path === TRIAL_PATH));
    case 'restore':
      return restoreNextChunk(call);
    case 'scrub':
      return app.healing?.scrub(call.cursor) ?? null;
    case 'fill':
      return app.healing?.fill?.(call.batch, call.lowest) ?? null;
    case 'verify':
      return requireSnapshots().verify?.(call.certified, call.chunk, call.previous);
    case 'take': {
      const taken = await requireSnapshots().take(call.kept);
      assertContract(
        validatePosition(taken).height <= position.height,
        'return a snapshot of a height that was executed',
      );
      return { ...validatePosition(taken), chunks: taken.chunks };
    }
    case 'chunk': {
      if (call.mayPostpone && requireSnapshots().isReady?.(call.snapshot, call.index) === false) return null;
      const chunk = await requireSnapshots().chunk(call.snapshot, call.index);
      assertContract(fitsInChunk(chunk), 'return a chunk of 1 MiB at most');
      return chunk;
    }
  }
}

const channel = new Socket({ fd: 3, allowHalfOpen: true }).on('error', () => undefined);
const sendToNode = (result: Return, sent?: (error?: Error | null) => void) => sendFrame(channel, result, sent);
let callQueue = Promise.resolve();
let hasFailed = false;

function enqueueCall(method: string, work: () => Promise<void>): void {
  callQueue = callQueue.then(async () => {
    if (hasFailed) return;
    await work().catch((error) => {
      hasFailed = true;
      if (isDamage(error))
        return sendToNode({ error: `state-damaged: ${error.details?.what ?? error.message}, in ${method}` });

      const [height, index = -1] = currentTransaction;
      const where = index < 0 ? '' : `block ${height}, transaction ${index}: `;
      sendToNode({ error: `${method}: ${where}${error instanceof Error ? error.stack : String(error)}` });
    });
  });
}

let reportedAt = Number.NEGATIVE_INFINITY;
/** The write is synchronous, so this also works in a call that never yields. */
function reportProgress(): void {
  if (performance.now() < reportedAt + PROGRESS_MS) return;
  reportedAt = performance.now();
  sendToNode({ progress: true });
}

readFrames(channel, CALL_JSON_MAX, (message) => {
  const call = message as ToApp; // the application trusts its node
  if ('submitted' in call) return ownTransactions.onBatchResult(call.submitted);
  if ('quorumTime' in call) {
    if (call.quorumTime !== null) aheadMs = call.quorumTime - performance.now();
    nodeStatus = { notReady: call.notReady, at: performance.now() };
    if (call.isPermissioned === false) return;

    for (const listener of permissionListeners ?? []) listener();
    permissionListeners = null;
    return;
  }

  enqueueCall(call.method, async () => {
    const began = performance.now();
    sendToNode({ value: await handleCall(call), micros: 1_000 * (performance.now() - began) });
  });
});

// If the write fails, the parent is dead.
// Then the watching thread ends this process together with its children.
channel.on('end', () =>
  enqueueCall('close', async () => {
    if (restoring === undefined) await app?.close?.();
    await programs.stop();
    // Kill the remaining descendants from here, so that they leave no zombies.
    await killMarkedProcesses();
    sendToNode({ progress: true }, (error) => error ?? process.exit(0));
  }),
);

// A signal to all processes of a service is for the parent, which then closes this one.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => undefined);
new Worker(moduleUrl('hosting/process/process-tree.ts'), {
  workerData: { appParent: Number(process.argv[2]), running: currentTransaction },
});
