// Moves for the tests of separate bodies, with one PBFT core (solo.ts).

import { asReplicaId } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Holding, Offer } from '../../../protocol/wire/replica-messages.ts';
import { SimClient } from '../../../sim/users/clients.ts';
import { standInKey } from '../../../sim/world/signatures.ts';
import { epoch, heard, holding, type Out, referencesOf, Solo, type Step } from './solo.ts';

/** Returns a connected replica whose peers acknowledge nothing by themselves. */
export function unanswered(self = 3, n = 4): Solo {
  const solo = new Solo({ self, n });
  solo.holders = [];
  solo.all(...solo.others.map((id): Step => ({ type: 'connected', peer: asReplicaId(id) })));
  return solo;
}

let sessions = 0;
const key = standInKey('dora');

/** Returns a client with a session that no other call has returned. */
export const newSession = ({ genesis }: Pick<Solo, 'genesis'>): SimClient =>
  new SimClient(genesis, 'dora', ++sessions, key);

/** Returns the first bundle of a new session, with one transaction of this size. */
export const sized = (solo: Pick<Solo, 'genesis'>, bytes = 1): SignedBundle =>
  newSession(solo).bundle([new Uint8Array(bytes)]);

export const submitted = (...bundles: SignedBundle[]): Step[] => bundles.map((bundle) => ({ type: 'bundle', bundle }));

export const offer = (bundles: readonly SignedBundle[], more: Partial<Offer> = {}): Offer => ({
  kind: 'offer',
  epoch,
  number: 1,
  isOverdue: false,
  references: [],
  bundles,
  ...more,
});
export const offerByReference = (bundles: readonly SignedBundle[], more: Partial<Offer> = {}): Offer =>
  offer([], { references: referencesOf(bundles), ...more });

/** These peers say that they hold the bundles. */
export const heldBy = (peers: readonly number[], bundles: readonly SignedBundle[], offeredBy: number): Step[] =>
  peers.map((peer) => heard(peer, holding(offeredBy, { held: referencesOf(bundles) })));

export const offersIn = ({ send }: Out): (Offer & { to: unknown })[] =>
  send.flatMap(({ to, message }) => (message.kind === 'offer' ? [{ to, ...message }] : []));
export const holdingsIn = ({ send }: Out): (Holding & { to: unknown })[] =>
  send.flatMap(({ to, message }) => (message.kind === 'holding' ? [{ to, ...message }] : []));

/** Returns a line for each message that carries or names bundles, such as `2 bodies to 0,1,2`. */
export function traffic({ send }: Out): string[] {
  return send.flatMap(({ to, message }) => {
    if (message.kind === 'forward') return `${message.bundles.length} forwarded to ${to}`;
    if (message.kind === 'pre-prepare')
      return `${message.outline ? 'outline' : 'block'} of ${message.block.bundles.length} to ${to}`;
    if (message.kind !== 'offer') return [];
    const { bundles, references, isOverdue } = message;
    const what = bundles.length > 0 ? `${bundles.length} bodies` : `${references.length} references`;
    return `${what} to ${[to].flat().sort()}${isOverdue ? ', overdue' : ''}`;
  });
}

/**
 * Advances time in steps of 50 ms, with `each` in every step.
 * Returns `traffic`, with the ms since the call before each line.
 */
export function timeline(solo: Solo, ms: number, each: () => Step[] = () => []): string[] {
  const lines: string[] = [];
  for (let at = 50; at <= ms; at += 50) {
    solo.now += 50;
    const out = solo.all(...solo.others.map((id) => heard(id, solo.status())), ...each());
    lines.push(...traffic(out).map((line) => `${at}: ${line}`));
    if (out.events.some(({ type }) => type === 'view-change-started')) return [...lines, `${at}: leaves`];
  }
  return lines;
}
