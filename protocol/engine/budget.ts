// The one budget for all that a replica sends on request, or sends again (BUDGET-1 to BUDGET-4). U is the least uplink
// of an honest member, and T is the view timeout.
//
// The problem. If a late message caused more messages, a full uplink would only get fuller. And a faulty peer can ask
// for anything, as often as it likes. So all such traffic together gets a quarter of the uplink.
//
// A message leaves first, and is paid afterwards. Its bytes become a debt of its peer, and the next message of the same
// use waits until that debt is small. The rate pays the debts: in equal parts for the peers, and within a peer by the
// weights of the uses. So no peer starves another, and a large answer does not hold up a vote.
//
// Relays do not help a peer that lacks an earlier block, yet they leave little for the answers to that peer. A higher
// rate for answers would let a liar slow the honest lanes for ever. But an honest peer mostly lacks only a few blocks,
// so the answers to such a peer may run ahead of the budget. They do not for a peer that has come back far behind,
// because the pause after the fast answers would make it ask twice. A peer that falls far behind on an open connection
// keeps the right. Otherwise it would get nothing until its debt is paid, just when it needs blocks most.
//
// A quarter of U would make catch-up slow on fast links. So the rate rises while it is used up and no queue shows, and
// falls back as soon as one does. But bytes can also wait in one socket, and then only that peer shows a queue. A paid
// relay counts as delivered (LANE-5), so the relays to each peer have a second rate, which follows that peer's queue.
//
// Example: U is 5 Mbit/s, so the rate is 156 kB/s. A liar asks for blocks without end, and an honest peer wants relays.
// Each gets 78 kB/s. If the honest peer also asks for blocks, its relays get 69 kB/s, and its blocks 9 kB/s.
// Those blocks may run ahead by 625 kB, if T is 500 ms.
//
// The budget grows while no queue shows, because a member that only answers has no measured rate. Relays for which a
// block waits may run ahead, or a faulty sender could make an honest primary late. Own batches pause for relays, or the
// connection that carries both would fall ever further behind.

import { QUEUE_MS } from '../base/send-window.ts';
import type { ReplicaId } from '../base/types.ts';
import type { FetchRequest, ReplicaMessage, Verified } from '../wire/replica-messages.ts';
import { FRAME_BYTES, isPathClear, isUplinkQueueLong, minUplinkRate, pathTo, wasUplinkFull } from './paths.ts';
import type { SharedState } from './state.ts';
import type { BudgetUse } from './traffic-state.ts';

/**
 * The uses, with their weights in a peer's part: relays of batches; relays for which a block waits; answers to
 * catch-up requests; and small retransmissions. Relays set the rate of a lane, so they get most.
 */
const WEIGHTS: Readonly<Record<BudgetUse, number>> = { relay: 8, urgent: 6, answer: 1, repeat: 1 };

/** A message may leave while the debt of its use is at most what the rate pays in this time. */
const BURST_MS = 20;
/** [BUDGET-3] Beside relays, the answers to a peer may run ahead by what a quarter of U carries in this many T. */
const ANSWERS_AHEAD_TIMEOUTS = 8;
/** A range of blocks ends after the bytes that the rate pays in this time. */
const ANSWER_MS = 200;
/** A peer may have this many requests waiting, each for this many T. */
const REQUESTS = { max: 32, timeouts: 8 } as const;
/**
 * [BUDGET-2] The factors by which the rate rises and falls, and the T after a full uplink in which it does not rise.
 */
const ADAPTATION = { rise: 1.5, fall: 1 / 2, calmTimeouts: 4 } as const;

const budgetRate = (s: SharedState): number => Math.max(minUplinkRate(s) / 4, s.budget.bytesPerMs);

const isRelay = (use: BudgetUse): boolean => use === 'relay' || use === 'urgent';

/** [BUDGET-2] Returns the budget's rate for this use of the peer. For relays, the peer's own rate may be lower. */
function budgetRateFor(s: SharedState, peer: ReplicaId, use: BudgetUse): number {
  if (!isRelay(use)) return budgetRate(s);
  return Math.min(budgetRate(s), Math.max(minUplinkRate(s) / 4, pathTo(s, peer).relayBytesPerMs));
}

/** Returns the part of the rate that pays a peer's debts now, for each unit of their weights. */
const sharePerWeight = (s: SharedState, debts: ReadonlyMap<BudgetUse, number>): number =>
  1 / s.budget.debts.size / [...debts.keys()].reduce((sum, use) => sum + WEIGHTS[use], 0);

/** [BUDGET-1] Pays the debts with the time since the last step. */
export function repayBudgetDebts(s: SharedState): void {
  const { budget, now } = s;
  const elapsedMs = now - budget.paidAt;

  if (elapsedMs > 0) {
    for (const [peer, debts] of budget.debts) {
      const msPerWeight = elapsedMs * sharePerWeight(s, debts);
      for (const [use, bytes] of debts) {
        const paid = msPerWeight * WEIGHTS[use] * budgetRateFor(s, peer, use);
        if (bytes > paid) debts.set(use, bytes - paid);
        else debts.delete(use);
      }
    }
  }

  for (const [peer, debts] of budget.debts) if (debts.size === 0) budget.debts.delete(peer);
  budget.paidAt = now;
}

/**
 * [BUDGET-1] True if a message of this use may leave for the peer. Otherwise asks for a step at the time when it may.
 */
export function hasBudgetOrSchedule(
  s: SharedState,
  peer: ReplicaId,
  use: BudgetUse,
  debtMax = BURST_MS * budgetRateFor(s, peer, use),
): boolean {
  const debts = s.budget.debts.get(peer);
  const excess = (debts?.get(use) ?? 0) - debtMax;

  if (debts === undefined || excess <= 0) {
    // Large messages leave one after another, so that each blocks its connection only briefly.
    const isLarge = use === 'relay' || use === 'answer';
    return s.out.isDueOrSchedule(isLarge ? s.budget.freeAt - BURST_MS : 0, s.now);
  }

  // The message waits until the excess is paid. Only the rate that holds it up may rise, and not for retransmissions.
  const rate = budgetRateFor(s, peer, use);
  s.budget.wasExhausted ||= use !== 'repeat' && rate === budgetRate(s);
  if (isRelay(use)) pathTo(s, peer).wasExhausted = true;
  return s.out.isDueOrSchedule(s.now + excess / (rate * sharePerWeight(s, debts) * WEIGHTS[use]), s.now);
}

/** [BUDGET-1] Charges a message that leaves now. Returns when it will have left behind the send window, and be paid. */
export function chargeBudget(s: SharedState, peer: ReplicaId, use: BudgetUse, bytes: number): number {
  s.budget.isUsed = true;
  const debts = s.budget.debts.get(peer) ?? new Map<BudgetUse, number>();
  const debt = (debts.get(use) ?? 0) + bytes + FRAME_BYTES;
  s.budget.debts.set(peer, debts.set(use, debt));

  // Headers and votes take up to a quarter of the uplink, which leaves three times the rate.
  const ms = use === 'repeat' ? 0 : bytes / budgetRate(s) / 3;
  s.budget.freeAt = Math.max(s.budget.freeAt, s.now) + ms;

  // Own batches pause for that time. If they overfill the send window, the pause waits until it is empty (BUDGET-4).
  // Relays can go to one peer for long, so for them a full window is enough.
  const windowsMax = isRelay(use) ? 1 : 2;
  const isWindowOverfull = wasUplinkFull(s) && s.uplink.bytes > windowsMax * s.uplink.bytesMax;
  if (isWindowOverfull) s.budget.yieldMs += ms;
  else s.budget.yieldsUntil = Math.max(s.budget.yieldsUntil, s.now - QUEUE_MS) + ms;

  const windowMs = s.uplink.bytes / budgetRate(s) / 3;
  const repaymentMs = debt / (budgetRateFor(s, peer, use) * sharePerWeight(s, debts) * WEIGHTS[use]);
  return s.now + windowMs + repaymentMs;
}

/**
 * [BUDGET-4] True while own batches leave the uplink to the budget. Batches that exceed the send window keep all
 * connections busy, and busy connections get equal shares.
 * So one that also carries relays would fall ever further behind.
 */
export function maybeYieldUplink({ budget, uplink, out, now }: SharedState): boolean {
  if (budget.yieldMs > QUEUE_MS) {
    if (uplink.bytes > 0) return true;
    budget.yieldsUntil = Math.max(budget.yieldsUntil, now) + budget.yieldMs;
    budget.yieldMs = 0;
  }

  return !out.isDueOrSchedule(budget.yieldsUntil, now);
}

/** Retransmits a signed message, and charges it. */
export function resendAndCharge(
  s: SharedState,
  to: ReplicaId,
  signed: Verified<ReplicaMessage>,
  use: BudgetUse = 'repeat',
): void {
  s.out.resend.push({ to, signed });
  chargeBudget(s, to, use, signed.payload.length);
}

/**
 * [BUDGET-2] Adapts the rates to the queues that the last probe has shown.
 * Returns true if the rate is in use beyond what is known to be safe, so that another probe must follow.
 */
export function adaptBudgetRate(s: SharedState): boolean {
  const { budget, uplink } = s;
  const measuredRate = Math.min(uplink.bytesPerMs, Math.max(0, ...uplink.rates));
  const safeRate = Math.max(minUplinkRate(s), measuredRate) / 4;

  let rate = budgetRate(s);
  if (isUplinkQueueLong(s)) rate *= ADAPTATION.fall;
  else if (budget.wasExhausted && !wasUplinkFull(s, ADAPTATION.calmTimeouts)) rate *= ADAPTATION.rise;

  const isUsed = budget.isUsed || budget.debts.size > 0;
  budget.bytesPerMs = Math.max(safeRate, rate);
  budget.isUsed = false;
  budget.wasExhausted = false;

  for (const path of s.paths.byPeer.values()) {
    if (!isPathClear(s, path)) path.relayBytesPerMs *= ADAPTATION.fall;
    else if (path.wasExhausted) path.relayBytesPerMs *= ADAPTATION.rise;

    path.relayBytesPerMs = Math.min(budget.bytesPerMs, Math.max(safeRate, path.relayBytesPerMs));
    path.wasExhausted = false;
  }

  return rate > safeRate && isUsed;
}

/** [BUDGET-3] Queues a catch-up request, unless the same one waits. */
export function enqueueFetchRequest(
  { budget, now }: SharedState,
  peer: ReplicaId,
  request: FetchRequest,
  key: string,
): void {
  const waiting = budget.requests.get(peer) ?? new Map();
  if (waiting.size < REQUESTS.max) budget.requests.set(peer, waiting.set(key, { request, at: now }));
}

/** [BUDGET-3] True if an answer may leave for the peer. Otherwise asks for a step at the time when it may. */
function mayAnswerOrSchedule(s: SharedState, peer: ReplicaId): boolean {
  const getsRelays = [...(s.budget.debts.get(peer)?.keys() ?? [])].some(isRelay);
  const mayRunAhead = getsRelays && s.budget.peersOnceNear.has(peer);
  const aheadBytes = (ANSWERS_AHEAD_TIMEOUTS * s.parameters.viewTimeoutMs * minUplinkRate(s)) / 4;
  return hasBudgetOrSchedule(s, peer, 'answer', mayRunAhead ? aheadBytes : undefined);
}

/** [BUDGET-3] Lets the caller answer each peer's oldest request, as far as the budget allows. */
export function serveFetchRequests(s: SharedState, mustWait: (request: FetchRequest) => boolean): void {
  const { requests, peersBeingServed } = s.budget;
  for (const [to, waiting] of requests) {
    for (const [key, { request, at }] of waiting) {
      if (mustWait(request)) continue;
      if (peersBeingServed.has(to) || !mayAnswerOrSchedule(s, to)) break;

      waiting.delete(key);
      // An old request is dropped, because the peer has long since asked another member.
      if (s.now - at > REQUESTS.timeouts * s.parameters.viewTimeoutMs) continue;
      // A needless block would hold up the next answer. A range is answered all the same, because it has a deadline.
      if (request.kind === 'fetch-block' && request.height <= (s.peers.get(to)?.status?.height ?? 0)) continue;

      peersBeingServed.add(to);
      s.out.serve.push({ to, request, bytesMax: Math.ceil((ANSWER_MS * budgetRate(s)) / requests.size) });
    }

    if (waiting.size === 0) requests.delete(to);
  }
}
