// Signs for a client: its bundles, and the statements of its handshake and requests.
//
// A client needs no vote guard, since its signature binds only itself. Of two bundles with the same session and
// sequence, the chain takes one (SES-1). No quorum counts a client's signatures, and no replica's safety depends on a
// client's memory. Safety does depend on a replica's votes, so those go through guard/guard.ts.

import type { Bytes } from '../crypto/bytes.ts';
import type { Hash } from '../protocol/base/types.ts';
import { bundleSigningBytes } from '../protocol/chain/bundle.ts';
import { frameSigningBytes } from '../protocol/wire/frame.ts';
import { type SecretKey, signBytes } from './keypair.ts';
import { checkedStatementBytes, type FrameSigningBytes } from './statement.ts';

export interface ClientSigner {
  /** 32 bytes. */
  readonly publicKey: Bytes;
  /** [AUTH-12] The read credentials that the client shows in its hello. */
  readonly passes?: Bytes | undefined;
  /** [AUTH-25] The sponsors' notices that name this key. The client sends them after the handshake. */
  readonly notices?: readonly Bytes[] | undefined;
  /** 64 bytes, over the layout of protocol/chain/bundle.ts. */
  signBundle(digest: Hash): Bytes;
  /**
   * For the client's handshake and requests; 64 bytes.
   * @throws GuardRefusal guard-binding-kind, guard-unknown-kind
   */
  signStatement(kind: string, payload: Bytes): Bytes;
}

/** [KEY-4] A client's key signs bundles and statements of one chain, and nothing in the layout of a vote. */
export function clientSigner(
  secret: SecretKey & Pick<ClientSigner, 'passes' | 'notices'>,
  chainId: Hash,
): ClientSigner {
  const frameBytes: FrameSigningBytes = (kind, payload) => frameSigningBytes(chainId, kind, payload);
  return {
    publicKey: secret.publicKey,
    passes: secret.passes,
    notices: secret.notices,
    signBundle: (digest) => signBytes(secret, bundleSigningBytes(chainId, digest)),
    signStatement: (kind, payload) => signBytes(secret, checkedStatementBytes(frameBytes, kind, payload)),
  };
}
