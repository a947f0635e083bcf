// Signs a party's entry for the genesis document. A party is one founder of a network, and its entry has a name, a
// replica key, an operator key and an address.
//
// Both keys sign the whole entry. So the founder who assembles the document can check that each party owns its keys,
// and that no field was changed on the way. No chain id is signed, because the chain does not exist yet.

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
