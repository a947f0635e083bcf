// Describes the divergence of two copies of an application, for the errors of `synod app check`.
//
// Two different state hashes do not tell a developer where to look. So this file compares the traces of the block
// (watched.ts), and names the first transaction, hook or timer whose writes or outcome differ. An application that
// writes no trace gets no such description.

import { bodyIn, envelopeIn } from '../../client/ledger/user-transaction.ts';
import { visible, visibleBytes } from '../../crypto/exact-text.ts';
import type { OrderedBlock, TracedStep } from '../../daemon/app/contract/application.ts';

const SHOWN_CHARS_MAX = 160;
const shortened = (text: string): string => visibleBytes(Buffer.from(text), SHOWN_CHARS_MAX);

/** Returns the index and the text of a transaction, or the name of a hook or a timer. */
export function describeStep(name: TracedStep['name'], { transactions, indexes }: OrderedBlock): string {
  if (typeof name === 'string') return visible(name);
  const bytes = Buffer.from(transactions[name] ?? []);
  const text = envelopeIn(bytes) === null ? bytes : bodyIn(bytes);
  return `transaction ${indexes?.[name] ?? name} (${visibleBytes(text, SHOWN_CHARS_MAX)})`;
}

/** Returns null if the traces do not differ. */
export function describeDivergence(block: OrderedBlock, expected: readonly TracedStep[], found: readonly TracedStep[]) {
  for (const [index, step] of expected.entries()) {
    const other = found[index];
    if (other === undefined) break;

    const ours = new Map(step.writes);
    const theirs = new Map(other.writes);
    const key = [...ours.keys(), ...theirs.keys()].find((each) => ours.get(each) !== theirs.get(each));
    const both = (show: (step: TracedStep, writes: typeof ours) => string) =>
      `${shortened(show(step, ours))} in one copy, and ${shortened(show(other, theirs))} in the other`;
    const name = describeStep(step.name, block);

    if (key !== undefined) {
      const values = both((_, writes) => (writes.has(key) ? (writes.get(key) ?? 'deleted') : 'untouched'));
      return `${name} leaves the key ${shortened(JSON.stringify(key))} ${values}`;
    }
    if (step.outcome !== other.outcome)
      return `${name} has the outcome ${both(({ outcome }) => outcome?.replace(/"transaction":"\w+",?/, '') ?? 'none')}`;
  }
  return null;
}
