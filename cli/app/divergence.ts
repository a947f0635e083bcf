// Describes the divergence of two copies of an application, for the errors of `synod app check`.
//
// Two different state hashes do not tell a developer where to look. So this file compares the traces of the block
// (watched.ts), and names the first transaction, hook or timer whose writes or outcome differ. An application that
// writes no trace gets no such description.

import { bodyBytesOf, parseUserEnvelope } from '../../client/ledger/user-transaction.ts';
import { bytesForDisplay, escapeForDisplay } from '../../crypto/exact-text.ts';
import type { OrderedBlock, TracedStep } from '../../hosting/contract/application.ts';

const SHOWN_CHARS_MAX = 160;
const abbreviate = (text: string): string => bytesForDisplay(Buffer.from(text), SHOWN_CHARS_MAX);

/** Returns the index and the text of a transaction, or the name of a hook or a timer. */
export function describeStep(name: TracedStep['name'], { transactions, indexes }: OrderedBlock): string {
  if (typeof name === 'string') return escapeForDisplay(name);
  const bytes = Buffer.from(transactions[name] ?? []);
  const text = parseUserEnvelope(bytes) === null ? bytes : bodyBytesOf(bytes);
  return `transaction ${indexes?.[name] ?? name} (${bytesForDisplay(text, SHOWN_CHARS_MAX)})`;
}

/** Returns null if the traces do not differ. */
export function describeDivergence(
  block: OrderedBlock,
  expected: readonly TracedStep[],
  actual: readonly TracedStep[],
) {
  for (const [index, step] of expected.entries()) {
    const other = actual[index];
    if (other === undefined) break;

    const ours = new Map(step.writes);
    const theirs = new Map(other.writes);
    const key = [...ours.keys(), ...theirs.keys()].find((each) => ours.get(each) !== theirs.get(each));
    const describeBothCopies = (show: (step: TracedStep, writes: typeof ours) => string) =>
      `${abbreviate(show(step, ours))} in one copy, and ${abbreviate(show(other, theirs))} in the other`;
    const name = describeStep(step.name, block);

    if (key !== undefined) {
      const values = describeBothCopies((_, writes) =>
        writes.has(key) ? (writes.get(key) ?? 'deleted') : 'untouched',
      );
      return `${name} leaves the key ${abbreviate(JSON.stringify(key))} ${values}`;
    }
    if (step.outcome !== other.outcome)
      return `${name} has the outcome ${describeBothCopies(({ outcome }) => outcome?.replace(/"transaction":"\w+",?/, '') ?? 'none')}`;
  }
  return null;
}
