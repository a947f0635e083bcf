// Chain states and blocks for the tests of blocks and sessions.

import { createHash } from 'node:crypto';
import { type Bytes, concat } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { asHeight, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import { type Block, type BlockHeader, blockHash, encodeHeader } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { GenesisDocument } from '../../../protocol/chain/genesis.ts';
import { ChainState, type Extension } from '../../../protocol/engine/chain-state.ts';
import {
  BUCKET_SESSIONS_MAX,
  type BucketedSession,
  homeBucketOf,
  sessionKey,
} from '../../../protocol/engine/client-sessions.ts';
import { controlFor, EpochWorld, sha256 } from './epoch-world.ts';
import { other, small, text } from './solo.ts';

export const sha = (bytes: Bytes): Bytes => Uint8Array.from(createHash('sha256').update(bytes).digest());
export const time = asWallTime(1_700_000_000_500);
const shortHorizon = { checkpointInterval: 16, validUntilHorizon: 64 } satisfies GenesisDocument['parameters'];
export const { genesis } = settingOf(4, shortHorizon);

export const newChainState = (of = genesis) => new ChainState({ crypto: native, genesis: of });
export const proposer = asReplicaId(0);

export function build(
  chainState: ChainState,
  chain: readonly Extension[],
  bundles: readonly SignedBundle[],
  at = time,
): Extension {
  const extension = chainState.build(chain, { bundles, time: at, proposer });
  if (extension === null) throw new Error('none of these bundles may stand there');
  return extension;
}

export function extended(chainState: ChainState, chain: readonly Extension[], block: Block): Extension {
  const extension = chainState.extend(chain, block);
  if ('refused' in extension) throw new Error(extension.refused);
  return extension;
}

export const refusal = (chainState: ChainState, chain: readonly Extension[], block: Block): string => {
  const extension = chainState.extend(chain, block);
  return 'refused' in extension ? extension.refused : 'accepted';
};

export function withHeader(header: BlockHeader, bundles: readonly SignedBundle[]): Block {
  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(native.sha256, headerBytes), bundles };
}

/** RFC 6962, section 2.1, as it is written there: the largest power of two below n to the left. */
export function rootOf(leaves: readonly Bytes[]): Bytes {
  if (leaves.length === 0) return sha(new Uint8Array(0));
  if (leaves.length === 1) return leaves[0]!;
  let k = 1;
  while (k * 2 < leaves.length) k *= 2;
  return sha(concat(Uint8Array.of(1), rootOf(leaves.slice(0, k)), rootOf(leaves.slice(k))));
}

let names = 0;
/** Returns a bundle from a new client. */
export function fresh(validUntil = 60): SignedBundle {
  return new SimClient(genesis, `fresh-${names++}`).bundle([text('x')], { validUntil });
}

export const proposed = { time: asWallTime(0), proposer: asReplicaId(0) };
export const stranger = other(1);

/** A session of a stranger, as an entry of the table. */
export function entry(bucket: number, number: number, expires: number): [string, BucketedSession] {
  const session = {
    client: stranger,
    session: number,
    lastSequence: 1,
    expires: asHeight(expires),
    height: asHeight(1),
    firstTransaction: 0,
    transactionCount: 1,
  };
  return [sessionKey(session), { bucket, session }];
}

/**
 * A chain whose checkpoint interval is 4.
 * The chain state checks no signatures, so tests change the fields of bundles freely.
 */
export class World extends EpochWorld {
  constructor() {
    super(undefined, { parameters: small });
  }

  build(bundles: readonly SignedBundle[], chain: readonly Extension[] = []): Extension | null {
    return this.chainState.build(chain, { bundles, ...proposed });
  }

  control(by = ['a', 'b', 'c']) {
    return controlFor(this.epoch, { changes: [{ change: 'set-parameter', parameter: 'window', value: 1 }], by });
  }

  /**
   * True if this bundle would open its session in its own bucket at `height`.
   * Undecided blocks fill the heights between.
   */
  isAtHome(bundle: SignedBundle, height: number, chain: Extension[] = []): boolean {
    while (this.chainState.height + chain.length + 1 < height)
      chain.push(this.build([this.bundle('in another bucket')], chain)!);
    return this.build([bundle], chain)!.sessions.get(sessionKey(bundle))!.bucket === homeBucketOf(sha256, bundle);
  }

  /** Decides a block that leaves `free` places in the bucket of this bundle. */
  crowd(bundle: SignedBundle, free: number, expires = 60): void {
    const bucket = homeBucketOf(sha256, bundle);
    const sessions = new Map(Array.from({ length: BUCKET_SESSIONS_MAX - free }, (_, i) => entry(bucket, i, expires)));
    this.chainState.apply({ ...this.build([bundle])!, sessions });
  }
}
