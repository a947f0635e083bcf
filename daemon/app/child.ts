// The program that runs in an application's process. It loads the application's module, answers the node's calls one
// at a time on file descriptor 3, and checks the form of each result. launch.ts starts it.
//
// The checks here give the author a clear message. They protect nothing, because the application shares this process;
// the node checks every answer again (returns.ts). An exception in `admit` or `query` becomes a refusal, because
// anybody can choose the input of those calls. Any other exception is reported, and no further call is answered.
// Damage is never a refusal: the node must learn of it, whichever call has found it.

import { writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { pathToFileURL } from 'node:url';
import { Worker } from 'node:worker_threads';
import { toHex } from '../../crypto/bytes.ts';
import { allowRequestedDebugger } from '../debugger.ts';
import { codeSchema } from '../inspect/why/schema.ts';
import { moduleUrl } from '../own-files.ts';
import { takeSignals } from '../signals.ts';
import { type Call, CHUNK_BYTES_MAX, type Return, type ToApp, unpack, unpackKeys, WATCH_FD } from './calls.ts';
import { codeHashOf } from './code.ts';
import { OwnTransactions, Programs } from './context.ts';
import type { Application, Executed, OrderedBlock, Position, Refusal, Snapshots } from './contract/application.ts';
import { SKIPPED, transactionHashHex, withoutSkipped } from './contract/skips.ts';
import { TRIAL_PATH } from './contract/values.ts';
import { snapshotsByExport } from './exports.ts';
import { CALL_JSON_MAX, readFrames, sendFrame } from './frames.ts';
import { offerOwnPackage } from './own-package.ts';
import { endMarked } from './process-tree.ts';

type CallOf<Method> = Extract<Call, { method: Method }>;

const PROGRESS_MS = 20;

allowRequestedDebugger();
takeSignals({ hold: false });
offerOwnPackage();

let app: Application;
let position: Position;
let versions: readonly number[];
let copier: Snapshots | undefined;
const programs = new Programs();
const own = new OwnTransactions((submit) => send({ submit }));
/** The block and the index of the transaction that is being executed, or -1. The watching thread reads them. */
const running = new Float64Array(new SharedArrayBuffer(16)).fill(-1);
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
let restoring: { readonly chunks: PassThrough; readonly done: Promise<Position> } | undefined;

function demand(condition: unknown, rule: string): asserts condition {
  if (!condition) throw new Error(rule);
}

function checked(found: Position, height = found?.height): Position {
  demand(found?.hash instanceof Uint8Array && found.hash.length === 32, 'return a position with a hash of 32 bytes');
  demand(Number.isSafeInteger(height) && height >= 0, 'return a position with a whole height');
  demand(found.height === height, `return the height ${height}, not ${found.height}`);
  return { height, hash: new Uint8Array(found.hash) };
}

function durableOf({ height, durable = height }: Executed): number {
  demand(Number.isSafeInteger(durable) && durable >= 0 && durable <= height, 'return a `durable` from 0 to the height');
  return durable;
}

const isSmall = (bytes: unknown): boolean => bytes instanceof Uint8Array && bytes.length <= CHUNK_BYTES_MAX;
const codeOf = ({ refused }: Refusal): string => String(refused).slice(0, 64);

function bindingOf(hash: Uint8Array | undefined): string | undefined {
  demand(hash === undefined || hash?.length === 32, 'return a `chainId` and a `blockHash` of 32 bytes, or none');
  return hash && toHex(hash);
}

function snapshots(): Snapshots {
  demand(copier, 'the application has no snapshots');
  return copier;
}

async function open({ module, chain, pinned, options, maySubmit }: CallOf<'open'>) {
  const edited =
    'app-edited: the files have changed; put them back, or restart `synod app serve` or, without that, the node';

  // The hash is checked before and after the import, because the files may change in between.
  const hash = codeHashOf(module);
  demand(hash === (pinned ?? hash), edited);
  const { default: Ledger } = await import(pathToFileURL(module).href);
  demand(codeHashOf(module) === hash, edited);
  demand(typeof Ledger === 'function', 'make the class of the application the default export');
  app = new Ledger();

  const { start, fail } = programs;
  const time = () => (aheadMs === null ? null : Math.floor(performance.now() + aheadMs));
  const node = maySubmit ? { submit: own.submit, tick: own.tick, lowest: () => lowest, time, whyNotReady } : undefined;
  const opened = await app.open({ settings: '{}', ...chain, options, progress, executing, start, fail, node });

  const code = { name: app.name ?? 'app', versions: app.versions ?? [1], hash };
  demand(
    codeSchema.safeParse(code).success,
    'give a `name` of a-z, 0-9 and -, and 1 to 256 whole `versions` from 1 on',
  );
  ({ versions } = code);
  position = checked(opened);

  demand(!app.export === !app.import, 'implement both `export` and `import`, or neither');
  copier = app.snapshots ?? snapshotsByExport(app, chain.directory, () => position);

  const binding = { chainId: bindingOf(opened.chainId), blockHash: bindingOf(opened.blockHash) };
  return {
    position,
    durable: durableOf(opened),
    code,
    binding,
    has: {
      admit: !!app.admit,
      query: !!app.query,
      snapshots: !!copier,
      verify: !!copier?.verify,
      healing: !!app.healing,
    },
  };
}

function executing(transaction: number | Uint8Array | null): void {
  running[1] = typeof transaction === 'number' ? (indexes?.[transaction] ?? transaction) : -1;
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
    version,
    settings,
    transactions: unpack(call.packed),
    submitters: unpackKeys(call.submitters),
    ...(call.indexes && { indexes: JSON.parse(call.indexes) }),
    membership: call.membership,
    ...(skipped && { skipped }),
  };
}

async function execute(call: CallOf<'execute'>) {
  const { height, version } = call;
  demand(height === position.height + 1, `block ${height} does not follow ${position.height}`);
  demand(versions.includes(version), `block ${height} has version ${version}, which is not in \`versions\``);

  // Leave out the transactions that the operators have skipped, unless the application refuses them itself.
  const whole = unpackBlock(call);
  const { kept: block, isSkipped } = app.refusesSkipped ? { kept: whole, isSkipped: [] } : withoutSkipped(whole);
  const transactionCount = block.transactions.length;

  // The application's context and the watching thread read these during the block.
  running[0] = height;
  indexes = block.indexes;
  lowest = call.lowest ?? 0;
  watched = call.isWatched ? block.transactions : undefined;

  const executed = await app.execute(block);
  executing(null);
  position = checked(executed, height);

  // The node expects one code for each transaction that it has sent, so the skipped ones get theirs here.
  const { results } = executed;
  demand(results === undefined || results.length === transactionCount, 'return one result for each transaction');
  const codes = results?.map((each) => (each === 'applied' ? 0 : codeOf(each)));
  for (const [index, wasSkipped] of isSkipped.entries()) if (wasSkipped) codes?.splice(index, 0, SKIPPED.refused);

  return {
    ...position,
    durable: durableOf(executed),
    codes: codes && JSON.stringify(codes),
    timerThrew: executed.timerThrew === true,
    debtSeconds: executed.debtSeconds,
  };
}

async function admit({ packed }: CallOf<'admit'>) {
  for (const [index, transaction] of unpack(packed).entries()) {
    const pending = app.admit?.(transaction) ?? 'valid';
    const judgement = pending === 'valid' ? pending : await pending;
    if (judgement !== 'valid') return { refused: codeOf(judgement), index };
  }
  return 'valid';
}

async function query({ path, data }: CallOf<'query'>) {
  const found = app.query === undefined ? { refused: 'no-queries' } : await app.query(path, data);
  if ('refused' in found) return { refused: codeOf(found) };

  const { value, proof } = found;
  demand(
    (value === null || isSmall(value)) && (proof === undefined || isSmall(proof)),
    'return 1 MiB of bytes at most',
  );
  return { ...position, value, proof };
}

async function restore({ snapshot, chunk }: CallOf<'restore'>) {
  if (restoring === undefined) {
    const chunks = new PassThrough({ objectMode: true, highWaterMark: 1 });
    restoring = { chunks, done: Promise.resolve(snapshots().restore(snapshot, chunks)) };
  }

  const { chunks, done } = restoring;
  if (chunk !== null) return void (await Promise.race([done, new Promise((taken) => chunks.write(chunk, taken))]));

  chunks.end();
  position = checked(await done, snapshot.height);
  restoring = undefined;
  return position;
}

const isDamage = (error: unknown): boolean => Object(error).code === 'state-damaged';

/** Strangers choose the input of `admit` and `query`, so an exception there must not end the process. */
function threw(error: unknown, isExpected = false) {
  if (isDamage(error)) throw error;
  if (!isExpected) process.stderr.write(`${String(error)}\n`);
  return { refused: 'app-threw' };
}

async function answer(call: Call): Promise<unknown> {
  switch (call.method) {
    case 'open':
      return open(call);
    case 'execute':
      return execute(call);
    case 'admit':
      return admit(call).catch(threw);
    case 'query':
      return query(call).catch((error) => threw(error, call.path === TRIAL_PATH));
    case 'restore':
      return restore(call);
    case 'scrub':
      return app.healing?.scrub(call.cursor) ?? null;
    case 'fill':
      return app.healing?.fill?.(call.batch, call.lowest) ?? null;
    case 'verify':
      return snapshots().verify?.(call.certified, call.chunk, call.previous);
    case 'take': {
      const taken = await snapshots().take(call.kept);
      demand(checked(taken).height <= position.height, 'return a snapshot of a height that was executed');
      return { ...checked(taken), chunks: taken.chunks };
    }
    case 'chunk': {
      if (call.mayPostpone && snapshots().isReady?.(call.snapshot, call.index) === false) return null;
      const chunk = await snapshots().chunk(call.snapshot, call.index);
      demand(isSmall(chunk), 'return a chunk of 1 MiB at most');
      return chunk;
    }
  }
}

const channel = new Socket({ fd: 3, allowHalfOpen: true }).on('error', () => undefined);
const send = (result: Return, sent?: (error?: Error | null) => void) => sendFrame(channel, result, sent);
let last = Promise.resolve();
let hasFailed = false;

function enqueue(method: string, work: () => Promise<void>): void {
  last = last.then(async () => {
    if (hasFailed) return;
    await work().catch((error) => {
      hasFailed = true;
      if (isDamage(error))
        return send({ error: `state-damaged: ${error.details?.what ?? error.message}, in ${method}` });

      const [height, index = -1] = running;
      const where = index < 0 ? '' : `block ${height}, transaction ${index}: `;
      send({ error: `${method}: ${where}${error instanceof Error ? error.stack : String(error)}` });
    });
  });
}

let reportedAt = Number.NEGATIVE_INFINITY;
/** The write is synchronous, so this also works in a call that never yields. */
function progress(): void {
  if (performance.now() < reportedAt + PROGRESS_MS) return;
  reportedAt = performance.now();
  send({ progress: true });
}

readFrames(channel, CALL_JSON_MAX, (message) => {
  const call = message as ToApp; // the application trusts its node
  if ('submitted' in call) return own.answered(call.submitted);
  if ('quorumTime' in call) {
    if (call.quorumTime !== null) aheadMs = call.quorumTime - performance.now();
    nodeStatus = { notReady: call.notReady, at: performance.now() };
    return;
  }

  enqueue(call.method, async () => {
    const began = performance.now();
    send({ value: await answer(call), micros: 1_000 * (performance.now() - began) });
  });
});

// If the write fails, the parent is dead.
// Then the watching thread ends this process together with its children.
channel.on('end', () =>
  enqueue('close', async () => {
    if (restoring === undefined) await app?.close?.();
    await programs.stop();
    // Kill the remaining descendants from here, so that they leave no zombies.
    await endMarked();
    send({ progress: true }, (error) => error ?? process.exit(0));
  }),
);

// A signal to all processes of a service is for the parent, which then closes this one.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => undefined);
new Worker(moduleUrl('daemon/app/process-tree.ts'), { workerData: { appParent: Number(process.argv[2]), running } });
