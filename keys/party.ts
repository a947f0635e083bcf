// A party is one founder of a network. Both of its keys sign its entry for the genesis document.

import { type Bytes, concat, toHex } from '../crypto/bytes.ts';
import { encodeUtf8 } from '../crypto/utf8.ts';
import { domainTag } from '../protocol/base/layout.ts';
import { type SecretKey, signBytes } from './keypair.ts';

/** Keys are in hex. No field contains a newline. */
export interface Party {
  readonly name: string;
  readonly publicKey: string;
  readonly operatorKey: string;
  readonly address: string;
}

const partyTag = domainTag('synod-v1:party');

export const partySigningBytes = ({ name, publicKey, operatorKey, address }: Party): Bytes =>
  concat(partyTag, encodeUtf8([name, publicKey, operatorKey, address].join('\n')));

/** [FND-1] Returns the signature in hex. */
export const signParty = (secret: SecretKey, party: Party): string =>
  toHex(signBytes(secret, partySigningBytes(party)));
