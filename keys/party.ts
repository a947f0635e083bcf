// Signs a party's entry. A party is one organisation of a network, and its entry has a name, a replica key, an operator
// key, an address, and perhaps an issuer's key.
//
// Every key of the entry signs the whole entry. So anybody can check that the party holds these keys, and that no field
// was changed or left out on the way. No chain id is signed, because a founder's chain does not exist yet.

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
  /** Absent if the party has no issuer of its own, and in the files of release 0.5.1 and earlier. */
  readonly issuer?: string | undefined;
}

const partyTag = domainTag('synod-v1:party');

export function partySigningBytes({ name, publicKey, operatorKey, address, issuer }: Party): Bytes {
  const fields = [name, publicKey, operatorKey, address, ...(issuer === undefined ? [] : [issuer])];
  return concat(partyTag, encodeUtf8(fields.join('\n')));
}

/** [FND-1] Returns the signature in hex. */
export const signParty = (secret: SecretKey, party: Party): string =>
  toHex(signBytes(secret, partySigningBytes(party)));
