// A ledger that a few transactions make large. Its keys and values are noise, so no compression hides their size.

import { createHash } from 'node:crypto';
import { Ledger } from '../../../apps/ledger/index.ts';
import type { Signed } from '../../../client/index.ts';

const noise = (seed: string, bytes: number) => createHash('shake128', { outputLength: bytes }).update(seed).digest();

/** The key and the value have 1,000 bytes together. */
export const documentOf = (id: number) =>
  [noise(`key ${id}`, 32).toString('hex'), noise(`value ${id}`, 702).toString('base64')] as const;

// biome-ignore lint/style/noDefaultExport: synod loads an application from the default export
export default class Documents extends Ledger<string> {
  apply({ body: { from = 0, to = 0 } }: Signed) {
    for (let id = Number(from); id < Number(to); id++) this.state.set(...documentOf(id));
  }
}
