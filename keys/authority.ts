// The keys that have power over a network: those of its operators and issuers. They never come to a node's host.
//
// Such a key lies in a key file on its owner's machine, or in a device (device.ts). A device signs blindly, and may
// hold several keys. So a command first shows what it will sign, and each signature is verified before it is used.
// These keys sign a few times a month, so even a slow token serves.
//
// No signature here needs a vote guard. The chain takes at most one change for each epoch (EPO-2), and each serial
// number of a grant at most once (GRANT-3). So two different signatures cannot cause a fork.
//
// Replica keys stay on their hosts. A remote signer could not check a statement about an application's state, would
// add three round trips to each receipt, and its connection would be one more cause of outages. A stolen replica key
// makes one faulty member, until its operator revokes it (docs/manual/end-a-takeover.md).

import { type Bytes, toHex } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import type { Hash } from '../protocol/base/types.ts';
import { encodeGrant, type GrantChange, grantSigningBytes } from '../protocol/chain/grant.ts';
import { controlSigningBytes } from '../protocol/epoch/control.ts';
import { type Device, signInDevice } from './device.ts';
import { KeyError } from './errors.ts';
import { SecretKey, signBytes } from './keypair.ts';
import { type Party, partySigningBytes } from './party.ts';

/** [KEY-5] Signs nothing in the layout of a vote, a bundle or a frame. Each method may throw `key-device`. */
export class Authority {
  readonly #key: SecretKey | Device;

  constructor(key: SecretKey | Device) {
    this.#key = key;
  }

  /** Signs the digest of a control body's payload. Returns 64 bytes. */
  signControl(chainId: Hash, digest: Hash): Promise<Bytes> {
    return this.#sign(controlSigningBytes(chainId, digest));
  }

  /** Returns the signed grant transaction. */
  async signGrant(chainId: Hash, fields: Omit<GrantChange, 'issuer'>): Promise<Bytes> {
    const change = { ...fields, issuer: this.#key.publicKey };
    const signature = await this.#sign(grantSigningBytes(chainId, change));
    return encodeGrant(chainId, change, () => signature);
  }

  /** [FND-1] Returns the signature in hex. */
  async signParty(party: Party): Promise<string> {
    return toHex(await this.#sign(partySigningBytes(party)));
  }

  async #sign(message: Bytes): Promise<Bytes> {
    const key = this.#key;
    if (key instanceof SecretKey) return signBytes(key, message);

    const signature = await signInDevice(key, message);
    if (signature.length === 64 && native.verify(key.publicKey, message, signature)) return signature;
    throw new KeyError('key-device', { program: key.program, problem: `no signature of ${toHex(key.publicKey)}` });
  }
}
