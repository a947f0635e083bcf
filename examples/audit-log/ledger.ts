// An append-only record. Each author has documents, and each document has numbered revisions that never change.

import { type Application, type ChainFacts, type OrderedBlock, readSigned, type SampleContext, UserKey } from 'synod';
import { State } from 'synod/state';

export interface Revision {
  readonly text: string;
  readonly time: number;
  readonly height: number;
}

/** The key of a revision is AUTHOR/DOCUMENT/NUMBER. Numbers have no gaps, so a proof that the next one is absent completes a history. */
export default class AuditLog implements Application {
  readonly state = new State<Revision>();
  readonly snapshots = this.state.snapshots;

  open(chain: ChainFacts) {
    return this.state.open(chain);
  }

  admit(transaction: Uint8Array) {
    const signed = readSigned(transaction, this.state.chainId);
    return 'refused' in signed ? signed : 'sound';
  }

  execute(block: OrderedBlock) {
    return this.state.execute(block, (transaction) => {
      const signed = readSigned(transaction, this.state.chainId);
      if ('refused' in signed) return signed;
      const { document, revision, text } = signed.body;
      if (typeof document !== 'string' || !/^[\w.-]{1,128}$/.test(document)) return { refused: 'bad-document' };
      if (typeof text !== 'string' || text.length > 4_096) return { refused: 'bad-text' };
      if (typeof revision !== 'number' || !Number.isSafeInteger(revision)) return { refused: 'bad-revision' };
      const key = (number: number) => `${signed.signer}/${document}/${number}`;
      if (this.state.get(key(revision))) return { refused: 'revision-exists' };
      if (revision !== 1 && !this.state.get(key(revision - 1))) return { refused: 'revision-gap' };
      this.state.set(key(revision), { text, time: block.time, height: block.height });
      return 'applied';
    });
  }

  query(path: string, data: Uint8Array) {
    return this.state.query(path, data);
  }
}

/** Yields transactions for `synod app check`. */
export function* samples({ chainId, random }: SampleContext) {
  const author = new UserKey(new Uint8Array(32));
  for (;;) yield author.sign(chainId, { document: `invoice-${random(50)}`, revision: 1 + random(3), text: 'paid' });
}
