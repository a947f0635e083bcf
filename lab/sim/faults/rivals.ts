// Builds valid alternatives ("rivals") to proposed blocks, for a primary that proposes two chains. conspiracy.ts and
// play/thief.ts use it. Honest replicas would refuse an invalid block at once, and the lie would test nothing.
//
// A block commits to the log below it, so a real chain state builds each rival. A rival's time is one millisecond later
// than the original's, so the hashes differ even if the bundles are equal. If the parent has a rival, the new rival
// extends that one, and the rivals form a second chain.

import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import { type Block, blockHash, encodeHeader } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { ChainState, type Extension } from '../../../protocol/engine/chain-state.ts';
import type { CertifiedBlock } from '../../../protocol/wire/replica-messages.ts';
import { standInCrypto } from '../world/signatures.ts';

export class Rivals {
  /** Follows the decided chain, so that the rivals are valid. */
  #chainState: ChainState;
  readonly #blocks = new Map<string, Block>();
  /** By the hash of the proposed block. Null if no rival could be built. */
  readonly #rivals = new Map<string, Block | null>();

  constructor(genesis: Genesis) {
    this.#chainState = new ChainState({ crypto: standInCrypto, genesis });
  }

  /** Registers a possible parent. */
  know(block: Block): void {
    this.#blocks.set(toHex(block.hash), block);
  }

  /** Advances along the decided chain as far as its blocks are known. Takes hashes in hex, by height. */
  follow(decided: { get(height: number): string | undefined }): void {
    for (;;) {
      const hash = decided.get(this.#chainState.height + 1);
      const block = hash === undefined ? undefined : this.#blocks.get(hash);
      const extension = block && this.#chainState.extend([], block);
      if (extension === undefined || 'refused' in extension) return;
      this.#chainState.apply(extension);
      if (extension.next !== null) this.#chainState = this.#chainState.beginNextEpoch();
    }
  }

  /** The rival that was built for a block, if one was asked for. */
  find(hash: Block['hash']): Block | null | undefined {
    return this.#rivals.get(toHex(hash));
  }

  /** Returns the latest rivals, oldest first. */
  last(count: number): (Block | null)[] {
    return [...this.#rivals.values()].slice(-count);
  }

  /** Returns the block's rival, always the same one. Null if an ancestor is unknown or the height is decided. */
  of(block: Block, proposer: number, bundles: () => readonly SignedBundle[] = () => block.bundles): Block | null {
    const known = this.find(block.hash);
    if (known !== undefined) return known;
    const chain = this.#pathTo(this.find(block.header.parent)?.hash ?? block.header.parent);
    const chosen = bundles();
    const time = asWallTime(block.header.time + 1);
    const rival =
      chain === null
        ? null
        : (this.#chainState.build(chain, { bundles: chosen, time, proposer: asReplicaId(proposer) })?.block ?? null);
    this.#rivals.set(toHex(block.hash), rival);
    if (rival !== null) this.know(rival);
    return rival;
  }

  #pathTo(hash: Block['hash']): Extension[] | null {
    const path: Block[] = [];
    for (let at = toHex(hash); at !== toHex(this.#chainState.head.hash);) {
      const block = this.#blocks.get(at);
      if (block === undefined || block.header.height <= this.#chainState.height) return null;
      path.unshift(block);
      at = toHex(block.header.parent);
    }
    const chain: Extension[] = [];
    for (const block of path) {
      const extension = this.#chainState.extend(chain, block);
      if ('refused' in extension) return null;
      chain.push(extension);
    }
    return chain;
  }
}

/**
 * Returns the block with its time one millisecond later. The result is invalid, because its log root is unchanged
 * (`Rivals` builds valid blocks).
 */
export function spoilt(block: Block): Block {
  const header = { ...block.header, time: asWallTime(block.header.time + 1) };
  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(native.sha256, headerBytes), bundles: block.bundles };
}

/** Returns an altered block with the original's certificate. */
export const forged = (entry: CertifiedBlock): CertifiedBlock => ({ ...entry, block: spoilt(entry.block) });
