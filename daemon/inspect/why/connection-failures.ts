// The reasons for which a connection between two members fails, such as an expired certificate, and which of the
// members' claims about them a diagnosis repeats. No I/O.
//
// A node maps the text of an error to a fixed code, and reports only the code. So no peer's text reaches a headline. A
// reason is confirmed if more members report it than may lie. Otherwise the sentence names the members that claim it.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Report } from './schema.ts';

/**
 * Each reason, with the errors and close codes that show it. `peer: ` marks the other end's text.
 * A diagnosis keeps this order.
 */
const reasonPatterns = {
  'unknown-recovery': /^recovery-unknown$/,
  'wire-format': /^handshake-version$/,
  'other-chain': /^(peer: )?handshake-chain$/,
  'other-history': /^(peer: )?other-history$/,
  'wrong-key': /^(peer: handshake-self|handshake-(unexpected-peer|signature))$/,
  'key-refused': /^peer: handshake-(not-a-member|key-retired)$/,
  'name-unknown': /^\w+ (ENOTFOUND|EAI_AGAIN) /,
  'certificate-expired': /^certificate has expired/,
  'certificate-invalid': /^(?!peer: ).*certificate(?!-)/,
  'small-frames': /^small-frames$/,
  refused: /^(connect )?ECONNREFUSED|^Unexpected server response: 50[23]/,
  'no-answer': /^(connect )?E(TIMEDOUT|\w+UNREACH)|^(dial-timeout|silent|Opening handshake has timed out)$/,
  'no-address': /^no-address$/,
} as const;

export type ReasonCode = keyof typeof reasonPatterns;
export const reasonCodes = Object.keys(reasonPatterns) as ReasonCode[]; // the keys of the literal above

/**
 * Returns the reason for the error message or close code of a connection, a member's or a client's.
 * Null if it shows none.
 */
export const classifyConnectionError = (problem: string): ReasonCode | null =>
  reasonCodes.find((code) => reasonPatterns[code].test(problem)) ?? null;

/** The members `by` say that their connections to `who` fail for this reason. */
export interface Reason {
  readonly code: ReasonCode;
  readonly who: readonly ReplicaId[];
  readonly by: readonly ReplicaId[];
  /** True if more members say so than may lie. */
  readonly isConfirmed: boolean;
  /** For `wire-format`: the builds of the first of `who` and of the first of `by`. */
  readonly builds?: readonly string[] | undefined;
}

/** Returns one reason for each peer that the report names with a known code. */
export const connectionFailureClaims = ({ explanation: { self, peers }, failures = [] }: Report): Reason[] =>
  peers.flatMap(({ replica }) => {
    const failure = failures.find((each) => each.replica === replica);
    const code = reasonCodes.find((each) => each === failure?.code);
    return code === undefined ? [] : { code, who: [replica], by: [self], isConfirmed: false, builds: failure?.builds };
  });

/**
 * Unites equal claims, the confirmed ones first.
 * Omits a claim about a member for which another reason is confirmed.
 */
export function mergeFailureClaims(claims: readonly Reason[], liarsMax: number): Reason[] {
  const keyOf = ({ code, builds }: Reason) => `${code} ${builds?.[0]}`;
  const judged = mergeByKey(claims, (claim) => `${keyOf(claim)} ${claim.who}`).map((reason) => ({
    ...reason,
    isConfirmed: reason.by.length > liarsMax,
  }));

  // A member without an address has tried nothing, so it contradicts nobody.
  const isConclusive = ({ isConfirmed, code }: Reason) => isConfirmed && code !== 'no-address';
  const settled = judged.filter(isConclusive);
  const isRedundant = ({ code, who: [to], by }: Reason) =>
    settled.some(({ who: [about], code: found }) =>
      // A replica that lacks a recovery speaks of itself. The second case is the same trouble, seen from the other end.
      about === to ? code !== 'unknown-recovery' : found === code && by.every((id) => id === about),
    );
  const relevant = judged.filter((each) => isConclusive(each) || !isRedundant(each));

  const rankOf = (reason: Reason) => reasonCodes.indexOf(reason.code) + (isConclusive(reason) ? 0 : reasonCodes.length);
  return mergeByKey(relevant, (reason) => `${keyOf(reason)} ${reason.isConfirmed}`).sort(
    (a, b) => rankOf(a) - rankOf(b),
  );
}

function mergeByKey(reasons: readonly Reason[], keyOf: (reason: Reason) => string): Reason[] {
  const groups = new Map<string, Reason>();
  for (const reason of reasons) {
    const first = groups.get(keyOf(reason)) ?? reason;
    const unionOf = (field: 'who' | 'by') => [...new Set([...first[field], ...reason[field]])];
    groups.set(keyOf(reason), { ...first, who: unionOf('who'), by: unionOf('by') });
  }
  return [...groups.values()];
}
