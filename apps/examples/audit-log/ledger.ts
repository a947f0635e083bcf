// An append-only record. Each author has documents, and each document has numbered revisions that never change.
// A key begins with the signer's public key, so nobody can write another author's documents. `apply` never overwrites
// a key, and leaves no gap in the numbers. The example also shows `admit`, which refuses junk before it is ordered.

import { type Signed, UserKey } from 'synod';
import { type Effect, Ledger, type OrderedBlock, type SampleContext } from 'synod/ledger';

export interface Revision {
  readonly text: string;
  readonly time: number;
  readonly height: number;
}

/**
 * The key of a revision is AUTHOR/DOCUMENT/NUMBER.
 * Numbers have no gaps, so a proof that the next one is absent completes a history.
 */
export default class AuditLog extends Ledger<Revision> {
  /** Keeps forgeries out of the log, for a second check of each signature. */
  admit(transaction: Uint8Array) {
    const signed = this.read(transaction);
    return 'refused' in signed ? signed : 'valid';
  }

  apply({ signer, body: { document, revision, text } }: Signed, block: OrderedBlock): Effect {
    if (typeof document !== 'string' || !/^[\w.-]{1,128}$/.test(document)) return { refused: 'bad-document' };
    if (typeof text !== 'string' || text.length > 4_096) return { refused: 'bad-text' };
    if (typeof revision !== 'number' || !Number.isSafeInteger(revision)) return { refused: 'bad-revision' };
    const key = (number: number) => `${signer}/${document}/${number}`;
    if (this.state.get(key(revision))) return { refused: 'revision-exists' };
    if (revision !== 1 && !this.state.get(key(revision - 1))) return { refused: 'revision-gap' };
    this.state.set(key(revision), { text, time: block.time, height: block.height });
    return { value: key(revision) };
  }
}

/** Yields transactions for `synod app check`. */
export function* samples({ sign, random }: SampleContext) {
  const author = new UserKey(new Uint8Array(32));
  for (;;) yield sign(author, { document: `invoice-${random(50)}`, revision: 1 + random(3), text: 'paid' });
}
