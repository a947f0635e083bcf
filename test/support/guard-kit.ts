// Guards on real files, and pledges to give them.

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import t from 'tap';
import { ascii, type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import { type Guard, type GuardOptions, openGuard } from '../../keys/guard/guard.ts';
import type { PledgePayload } from '../../keys/guard/rules.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { asEpoch, asHash, asHeight, asView, type Hash } from '../../protocol/base/types.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import type { CheckpointVote, NewView, ViewChange, Vote } from '../../protocol/wire/replica-messages.ts';
import { eventually } from './eventually.ts';
import { Program } from './program.ts';

export const folder = await mkdtemp(join(tmpdir(), 'synod-keys-'));
t.teardown(() => rm(folder, { recursive: true, force: true }));
let files = 0;
export const newPath = () => join(folder, `file-${++files}`);

export const filled = (byte: number): Hash => asHash(new Uint8Array(32).fill(byte));
export const chainId = filled(0xc1);
export const seed = fromHex('9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60')!;
export const secret = SecretKey.fromSeed(seed);
export const epoch = asEpoch(0);
export const start: LogPosition = { sequence: 0, hash: filled(0) };
export const none = new Uint8Array(0);
export const A = filled(0xaa);
export const B = filled(0xbb);

export const checkpointSigningBytes: GuardOptions['checkpointSigningBytes'] = (position) =>
  ascii(`synod test\n${position.height}\n${toHex(position.hash)}\n`);
export const optionsFor = (path: string, more: Partial<GuardOptions> = {}): GuardOptions => ({
  path,
  secret,
  chainId,
  epoch,
  create: false,
  checkpointSigningBytes,
  ...more,
});
export const freshGuard = (path = newPath()): Promise<Guard> => openGuard(optionsFor(path, { create: true }));

export const vote = (
  kind: 'prepare' | 'commit',
  view: number,
  height: number,
  hash: Hash,
): PledgePayload & { pledge: Vote } => ({
  pledge: { kind, epoch, view: asView(view), height: asHeight(height), hash },
  payload: none,
});
export const prepare = (view: number, height: number, hash: Hash) => vote('prepare', view, height, hash);
export const commit = (view: number, height: number, hash: Hash) => vote('commit', view, height, hash);
export const viewChange = (view: number, payload: Bytes): PledgePayload & { pledge: ViewChange } => ({
  pledge: { kind: 'view-change', epoch, view: asView(view), commit: null, prepared: null },
  payload,
});
export const newView = (view: number, payload: Bytes): PledgePayload & { pledge: NewView } => ({
  pledge: { kind: 'new-view', epoch, view: asView(view), viewChanges: [] },
  payload,
});
export const checkpoint = (height: number, hash: Hash): PledgePayload & { pledge: CheckpointVote } => ({
  pledge: {
    kind: 'checkpoint',
    epoch,
    height: asHeight(height),
    hash,
    logRoot: hash,
    memberSetHash: hash,
    stateDigest: hash,
  },
  payload: none,
});
export const proposal = (view: number, height: number, hash: Hash) => ({
  epoch,
  view: asView(view),
  height: asHeight(height),
  hash,
});

export const promise = (guard: Guard, ...pledges: PledgePayload[]): Promise<void> =>
  guard.recordPledges({ pledges, lock: null, log: start });
export const sign = (guard: Guard, { pledge, payload }: PledgePayload): Bytes => guard.sign(pledge, payload);
export async function promiseAndSign(guard: Guard, pledge: PledgePayload): Promise<Bytes> {
  await promise(guard, pledge);
  return sign(guard, pledge);
}
export async function reopened(guard: Guard, path: string, more: Partial<GuardOptions> = {}): Promise<Guard> {
  await guard.close();
  return openGuard(optionsFor(path, more));
}
export const verifies = (bytes: Bytes, signature: Bytes) => native.verify(secret.publicKey, bytes, signature);

/** In hex, in base64 of either alphabet, or as numbers. */
export function assertNoSecret(t: { notOk(value: unknown, message: string): unknown }, text: string): void {
  const buffer = Buffer.from(seed);
  const forms = [toHex(seed), buffer.toString('base64').slice(0, 40), buffer.toString('base64url').slice(0, 40)];
  const lower = text.toLowerCase();
  for (const form of forms) t.notOk(lower.includes(form.toLowerCase()), 'no secret in text');
  t.notOk(text.replace(/\s/g, '').includes([...seed].slice(0, 8).join(',')), 'no secret in numbers');
}

export async function rejection(promise: Promise<unknown>): Promise<unknown> {
  try {
    await promise;
  } catch (error) {
    return error;
  }
  throw new Error('nothing was thrown');
}

/** For an import inside the code of a child. */
export function url(path: string): string {
  return JSON.stringify(moduleUrl(path).href);
}

/** A process that runs this code as a module. */
export class Script extends Program {
  readonly #lines = createInterface({ input: this.child.stdout! })[Symbol.asyncIterator]();

  constructor(code: string) {
    super(['--input-type=module', '-e', code], { executable: process.execPath, name: 'a script' });
  }

  /** Returns the next line of its output. */
  async line(): Promise<string> {
    const { done, value } = await eventually('the script prints a line', () => this.#lines.next());
    if (done) throw new Error(this.report());
    return value;
  }
}

/** A process that opens the guard of a path and does something with it, then stays until it is killed. */
export function guardChild(path: string, code: string): Script {
  return new Script(`
    const { openGuard } = await import(${url('keys/guard/guard.ts')});
    const { SecretKey } = await import(${url('keys/keypair.ts')});
    const hash = (byte) => new Uint8Array(32).fill(byte);
    const log = { sequence: 0, hash: hash(0) };
    const payload = new Uint8Array(0);
    const prepare = (view, height, byte) => ({ kind: 'prepare', epoch: 0, view, height, hash: hash(byte) });
    const options = {
      path: ${JSON.stringify(path)}, secret: SecretKey.fromSeed(Buffer.from('${toHex(seed)}', 'hex')),
      chainId: hash(0xc1), epoch: 0, create: true, checkpointSigningBytes: () => payload,
    };
    setInterval(() => {}, 1000);
    const guard = await openGuard(options);
    ${code}
  `);
}
