// The check `logs-verify`: after a run, each honest log must convince an offline client that has only the genesis
// document and the bytes.
//
// The other checks see the objects that the cores report, and compare the replicas with each other. If all replicas
// share a bug, they agree on a forged change, and those checks pass. So this check starts again from the stored bytes,
// with the verifiers of a client. It uses no chain state, no epoch that a replica has computed, and no signature that a
// replica has verified. For each block it checks:
//   - the link to its parent, its certificate, and its body against the header and the limits of its epoch;
//   - the signatures of its clients and issuers, and the authority of a change of the epoch;
//   - the right of each client to write, if the log has all earlier blocks.
//
// A log consists of *ranges*, because a checkpoint from a peer skips blocks. A range above such a gap begins with
// the epoch proofs up to its first block, as a client does. The blocks that retention has deleted are verified too, if
// the disk has an archive (world/disk.ts). Otherwise a small retention would hide nearly all of a run.

import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { asEpoch, type Epoch } from '../../../protocol/base/types.ts';
import { type Block, type BlockHeader, decodeHeader } from '../../../protocol/chain/block.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { genesisBlock } from '../../../protocol/chain/genesis-block.ts';
import { grantChangeIn } from '../../../protocol/chain/grant.ts';
import type { StoredBlock } from '../../../protocol/chain/log-records.ts';
import { epochInLogChunk } from '../../../protocol/engine/chain-state.ts';
import {
  accessProblem,
  type Grants,
  grantsAtStart,
  grantsForNextEpoch,
  withGrantChange,
} from '../../../protocol/engine/grants.ts';
import { decodeControl, isControl, recoveryIn } from '../../../protocol/epoch/control.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import { controlIn } from '../../../protocol/verify/epoch-chain.ts';
import type { EpochProof } from '../../../protocol/verify/epoch-proof.ts';
import { ChainVerifier, EpochChain, SeenSignatures, verifyBundle } from '../../../protocol/verify/verify.ts';
import { decodeCertificate, decodeStoredBlock, isRefusal } from '../../../protocol/wire/codec.ts';
import { LINKS_MAX } from '../../../protocol/wire/limits.ts';
import { fail } from '../failure.ts';

/** The signatures of certificates that this check remembers from one log to the next. */
const SEEN_MAX = 32_768;

/** The content of one log. */
export interface StoredLog {
  /** By rising height. */
  readonly blocks: readonly StoredBlock[];
  /** Chunk 0 of the newest state, which names the epoch in which the node would start. Empty if there is none. */
  readonly logChunk: Bytes;
}

export interface OfflineParts {
  readonly genesis: Genesis;
  readonly crypto: Crypto;
  /** Returns the proof of an epoch's end from any source, or undefined. The proof is verified before it is used. */
  readonly proofOf: (epoch: Epoch) => EpochProof | undefined;
}

export class OfflineClient {
  readonly #parts: OfflineParts;
  readonly #seen = new SeenSignatures(SEEN_MAX);
  /** The blocks whose bodies have passed, by their hash. Equal bytes in another log need no second check. */
  readonly #passed = new Map<string, { readonly bytes: StoredBlock['bytes']; readonly block: Block }>();
  /** The node whose log is being verified. */
  #node = 0;

  constructor(parts: OfflineParts) {
    this.#parts = parts;
  }

  /** Fails with `logs-verify` at the first flaw of the log. */
  verifyLog(node: number, { blocks, logChunk }: StoredLog): void {
    this.#node = node;
    for (const range of splitAtGaps(blocks)) this.#verifyRange(range);

    const own = logChunk.length === 0 ? null : epochInLogChunk(this.#parts.crypto.sha256, logChunk);
    if (own !== null && !equalBytes(own.hash, this.#proveEpochsTo(own.epoch).last.hash))
      this.#fail(`its state is of another epoch ${own.epoch} than the proved one`);
  }

  #verifyRange(range: readonly StoredBlock[]): void {
    const { genesis, crypto } = this.#parts;
    const first = decodeHeader(range[0]!.bytes.header) ?? this.#fail('a header is malformed'); // never empty
    const epochs = this.#proveEpochsTo(first.epoch);
    const { parameters, start, hash: memberSetHash } = epochs.last;
    const trusted = first.height === start.height + 1 ? start : null;
    const signers = epochs.signersOf(first.epoch)!; // just proved
    const verifier = new ChainVerifier({ ...signers, parameters, trusted, pendingMax: LINKS_MAX, epochs });

    let parent = genesisBlock({ sha256: crypto.sha256, genesis, memberSetHash }).header;
    let grants = first.height === 1 ? grantsAtStart(epochs.last) : null;
    for (const stored of range) {
      const document = epochs.last;
      const block = this.#openBlock(stored, document);
      const certificate = stored.certificate && decodeCertificate(stored.certificate);
      if (certificate !== null && isRefusal(certificate)) this.#fail(`block ${stored.height}: a malformed certificate`);

      this.#maybeAddRecoveries(epochs, stored);
      const proven = verifier.feed({ block, certificate });
      if (isRefusal(proven)) this.#fail(`block ${stored.height}: ${proven.refused} ${proven.field}`);
      // [REC-31] The base may also be the block that has just begun an epoch.
      this.#maybeAddRecoveries(epochs, stored);

      if (grants !== null) grants = this.#replayGrants(grants, document, parent, block);
      if (grants !== null && epochs.last !== document)
        grants = grantsForNextEpoch(document, grants, epochs.last, false);
      parent = block.header;
    }
    if (verifier.pending > 0) this.#fail(`no certificate covers block ${parent.height}`);
  }

  /** [REC-22] Adds each recovery whose base is this block. No block proves a recovery, so a client must have it. */
  #maybeAddRecoveries(epochs: EpochChain, stored: StoredBlock): void {
    const { crypto, proofOf } = this.#parts;
    const { epoch } = epochs.last;
    const proof = proofOf(epoch);
    if (proof === undefined || !equalBytes(proof.certificate.hash, stored.hash)) return;
    const control = decodeControl(crypto.sha256, proof.control);
    if ('refused' in control || recoveryIn(control.body) === null) return;

    const next = epochs.addEnd(proof);
    if ('refused' in next) this.#fail(`the recovery of epoch ${epoch}: ${next.refused} ${next.field}`);
    this.#maybeAddRecoveries(epochs, stored);
  }

  /** Returns a new chain of epochs that ends with this one, so that the epoch's blocks need no inclusion proofs. */
  #proveEpochsTo(epoch: Epoch): EpochChain {
    const { genesis, crypto, proofOf } = this.#parts;
    const epochs = new EpochChain({ genesis, crypto, seen: this.#seen });
    for (let ended = 0; ended < epoch; ended++) {
      const proof = proofOf(asEpoch(ended)) ?? this.#fail(`nothing proves the end of epoch ${ended}`);
      const next = epochs.addEnd(proof);
      if ('refused' in next) this.#fail(`the end of epoch ${ended}: ${next.refused} ${next.field}`);
    }
    return epochs;
  }

  /** Decodes a block within the limits of its epoch, and checks its bundles. */
  #openBlock({ height, hash, bytes }: StoredBlock, document: EpochDocument): Block {
    const passed = this.#passed.get(toHex(hash));
    if (passed && equalBytes(passed.bytes.header, bytes.header) && equalBytes(passed.bytes.body, bytes.body))
      return passed.block;

    const { crypto } = this.#parts;
    const { chainId, parameters, issuers = [] } = document;
    const block = decodeStoredBlock(bytes, { sha256: crypto.sha256, parameters });
    if (isRefusal(block)) this.#fail(`block ${height}: ${block.refused} ${block.field}`);
    if (block.header.height !== height || !equalBytes(block.hash, hash))
      this.#fail(`block ${height} is stored under the height or the hash of another block`);

    for (const bundle of block.bundles) {
      if (!verifyBundle(bundle, { crypto, chainId }))
        this.#fail(`block ${height}: a client's or an issuer's signature`);
      const issuer = grantChangeIn(bundle)?.issuer;
      if (issuer !== undefined && !issuers.some((key) => equalBytes(key, issuer)))
        this.#fail(`block ${height}: a grant of a key that is not an issuer`);
      if (bundle.transactions.some(isControl) && controlIn(block.bundles) === null)
        this.#fail(`block ${height}: a change that is not alone in its block`);
    }
    this.#passed.set(toHex(hash), { bytes, block });
    return block;
  }

  /** [GRANT-3] [GRANT-5] Returns the grants after the block. Only grants see the earlier grants of their own block. */
  #replayGrants(before: Grants, document: EpochDocument, parent: BlockHeader, { header, bundles }: Block): Grants {
    let after = before;
    for (const bundle of bundles) {
      const change = grantChangeIn(bundle);
      const problem = accessProblem(change === null ? before : after, document, parent, bundle);
      if (problem !== null) this.#fail(`block ${header.height}: ${problem}`);
      if (change !== null) after = withGrantChange(after, change, parent.time);
    }
    return after;
  }

  #fail(flaw: string): never {
    fail('logs-verify', `an offline client refuses the log of node-${this.#node}: ${flaw}`);
  }
}

function splitAtGaps(blocks: readonly StoredBlock[]): StoredBlock[][] {
  const ranges: StoredBlock[][] = [];
  for (const block of blocks) {
    const last = ranges.at(-1);
    if (last?.at(-1)?.height === block.height - 1) last.push(block);
    else ranges.push([block]);
  }
  return ranges;
}
