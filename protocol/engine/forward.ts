// Forwards bundles to the proposer (REQ-1), for every protocol that has one proposer at a time.

import { type Millis, plus, type ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax, type Parameters } from '../chain/genesis.ts';
import type { Outgoing } from '../core.ts';
import { FORWARD_BUNDLES_MAX } from '../wire/limits.ts';
import type { Forward } from '../wire/replica-messages.ts';
import type { Pool } from './pool.ts';

const FORWARD_BYTES_MAX = 512 << 10;

export interface ForwardHost {
  readonly now: Millis;
  readonly parameters: Parameters;
  readonly pool: Pool;
  handedOnAt: Millis;
  readonly out: { readonly send: { push(message: Outgoing<Forward>): unknown } };
}

/** [REQ-1] Sends new bundles to the primary. Retransmits overdue ones, and broadcasts them once. Sends nothing if `primary` is null. */
export function handOn(s: ForwardHost, primary: ReplicaId | null, timeoutMs: number): void {
  const fresh = s.pool.takeFresh();
  if (primary === null) return;
  const say = (to: ReplicaId | 'all', bundles: readonly SignedBundle[]) =>
    s.out.send.push({ to, message: { kind: 'forward', bundles } });
  const due = plus.millis(s.now, -timeoutMs / 2);
  const again = s.now >= s.handedOnAt ? s.pool.toForward(s.now, due, FORWARD_BUNDLES_MAX) : [];
  const unsent = fresh.filter((bundle) => !again.includes(bundle));
  const transactionsMax = blockTransactionsMax(s.parameters);
  for (const bundles of inMessages([...unsent, ...again], transactionsMax)) say(primary, bundles);
  s.pool.markForwarded(unsent, s.now);
  if (s.now < s.handedOnAt) return;
  s.handedOnAt = plus.millis(s.now, s.parameters.heartbeatMs);
  const spread = s.pool.toSpread(s.now, due, FORWARD_BUNDLES_MAX);
  for (const bundles of inMessages(spread, transactionsMax)) say('all', bundles);
}

function inMessages(bundles: readonly SignedBundle[], transactionsMax: number): SignedBundle[][] {
  const messages: SignedBundle[][] = [];
  let bytes = 0;
  let transactions = 0;
  for (const bundle of bundles) {
    bytes += bundle.payload.length;
    transactions += bundle.transactions.length;
    const last = messages.at(-1);
    const hasRoom = bytes <= FORWARD_BYTES_MAX && transactions <= transactionsMax;
    if (last !== undefined && last.length < FORWARD_BUNDLES_MAX && hasRoom) {
      last.push(bundle);
      continue;
    }
    messages.push([bundle]);
    bytes = bundle.payload.length;
    transactions = bundle.transactions.length;
  }
  return messages;
}
