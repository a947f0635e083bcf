// The guard's rules without a file, and a guard whose file is in memory.

import type { Test } from 'tap';
import { GuardRefusal } from '../../keys/errors.ts';
import type { HeightMarks, Marks } from '../../keys/guard/marks.ts';
import type { PledgeLayouts } from '../../keys/guard/pledges.ts';
import { type PledgeBatch, type PledgePayload, VoteGuard } from '../../keys/guard/rules.ts';
import { encodeSignState, initialSignState, type SignState } from '../../keys/guard/sign-state.ts';
import { SlotFile } from '../../keys/guard/slot-file.ts';
import { asEpoch, asHeight, asReplicaId, asView } from '../../protocol/base/types.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import { A, B, chainId, checkpointSigningBytes, epoch, freshGuard, proposal, secret, start } from './guard-kit.ts';

const layouts: PledgeLayouts = {
  chainId,
  checkpointSigningBytes,
  frameSigningBytes: (kind, payload) => frameSigningBytes(chainId, kind, payload),
};
const owner = { publicKey: secret.publicKey, chainId };
export const nextEpoch = asEpoch(1);
export const upTo = (view: number, height: number) => ({ view: asView(view), height: asHeight(height) });
export const voteFor = (term: number, candidate: number): PledgePayload => ({
  pledge: { kind: 'vote', epoch, term: asView(term), candidate: asReplicaId(candidate) },
  payload: Uint8Array.of(term, candidate),
});

/** Returns the code of the refusal, or 'ok'. */
export function outcome(ask: () => unknown): string {
  try {
    ask();
    return 'ok';
  } catch (error) {
    if (error instanceof GuardRefusal) return error.code;
    throw error;
  }
}

/** A guard whose writes are durable at once. */
export class Bench {
  readonly guard: VoteGuard;

  constructor(state = initialSignState(owner, epoch, false)) {
    this.guard = new VoteGuard(layouts, state);
    this.write();
  }

  /** Returns true if a write was due. */
  write(): boolean {
    if (!this.guard.isWriteDue) return false;
    this.guard.beginWrite();
    this.guard.onWriteDurable();
    return true;
  }

  /** Returns 'written', 'held' if no write was needed, or the code of the refusal. */
  change(ask: () => void): string {
    const code = outcome(ask);
    if (code !== 'ok') return code;
    return this.write() ? 'written' : 'held';
  }

  batch(batch: Partial<PledgeBatch>): string {
    return this.change(() => this.guard.recordPledges({ pledges: [], lock: null, log: start, ...batch }));
  }

  remember(...pledges: PledgePayload[]): string {
    return this.batch({ pledges });
  }

  lead(view: number): string {
    return this.change(() => this.guard.recordLead(asView(view)));
  }

  sign({ pledge, payload }: PledgePayload): string {
    return outcome(() => this.guard.authorizePledge(pledge, payload));
  }

  propose(view: number, height: number, hash = A): string {
    return outcome(() => this.guard.authorizeProposal(proposal(view, height, hash)));
  }

  get marks(): string[] {
    return this.guard.state.marks.map(({ phase, height }) => `${phase} ${height}`);
  }
}

export function stateWith(marks: Partial<Marks>, more: Partial<SignState> = {}): SignState {
  const first = initialSignState({ publicKey: Uint8Array.from(secret.publicKey), chainId }, epoch, false);
  return { ...first, marks: { ...first.marks, ...marks }, ...more };
}

const voted = (marks: HeightMarks) => stateWith({ votes: new Map([[asHeight(1), marks]]) });
export const mark = { view: asView(0), height: asHeight(4), digest: A };

/** Each state has one trace of a signature. */
export const used: readonly SignState[] = [
  stateWith({ view: asView(1) }),
  stateWith({ led: asView(0) }),
  stateWith({ viewChange: { view: mark.view, digest: A } }),
  stateWith({ newView: { view: mark.view, digest: A } }),
  stateWith({ checkpoints: [{ height: mark.height, digest: A }] }),
  stateWith({ heightFloor: asHeight(1) }),
  stateWith({}, { lock: A }),
  stateWith({}, { floor: { sequence: 1, hash: A } }),
  voted({ prepare: A, commit: null }),
  voted({ prepare: null, commit: A }),
  voted({ prepare: A, commit: A }),
  voted({ prepare: A, commit: B }),
];

/** Opens a guard, with `create`, over a file in memory that exists already. */
export async function guardInMemory(t: Test) {
  const file = { write: async () => {}, close: async () => {} };
  const opens = t.capture(SlotFile, 'open', async () => ({ file, content: encodeSignState(stateWith({})) }));
  return { file, opens, guard: await freshGuard() };
}
