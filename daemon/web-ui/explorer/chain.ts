// Fetches the parts of a chain from the server of this page, and verifies them, for the pages of the explorer.
// A method returns only what it has proved, and throws `NotProved` for an answer that fails a check.
//
// Every proof starts from the genesis document. Epoch proofs give each epoch's members, their certificate proves a
// header, and the header's hashes prove its parent and its body. A valid block of another height than the requested one
// is refused too. The server can still withhold data, so nothing proves that a block or an epoch is the latest.
//
// `fetchJson` is the exception: it checks only the form of an answer, so its result is a claim.

import * as z from 'zod';
import { hexToBytes } from '../../../client/json.ts';
import { LedgerClient } from '../../../client/ledger/ledger-client.ts';
import { CHAIN_TAG, encodeChainBlockRecord, encodeProofRecord } from '../../../client/proofs/chain-records.ts';
import { decodeEpochsFile } from '../../../client/proofs/epochs-file.ts';
import {
  decodeEvidenceFile,
  encodeProvenEvidenceFile,
  readEvidenceFile,
} from '../../../client/proofs/evidence-file.ts';
import {
  blockSchema,
  servedHeaderSchema,
  verifyServedBlock,
  verifyServedHeader,
} from '../../../client/proofs/served-block.ts';
import { toBase64 } from '../../../crypto/base64.ts';
import { type Bytes, concat, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native as crypto } from '../../../crypto/native.ts';
import { asHash } from '../../../protocol/base/types.ts';
import { type BlockHeader, blockHash, decodeHeader } from '../../../protocol/chain/block.ts';
import { type Genesis, parseGenesis } from '../../../protocol/chain/genesis.ts';
import { transactionTree } from '../../../protocol/chain/transaction-tree.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { epochNeeded, receiptBase, receiptSchema } from '../../../protocol/verify/verify-receipt.ts';
import { LINKS_MAX } from '../../../protocol/wire/limits.ts';
import { currentToken, fetchOrThrow, type RequestFailure } from '../console/source.ts';

export const ANSWER_MS = 8_000;

/** An answer that no honest server gives. */
export class NotProved extends Error {
  readonly code: string;

  constructor(code: string) {
    super(code);
    this.code = code;
  }
}

/** The genesis document that the visitor has given is at fault, and not the server. */
export class WrongGenesis extends Error {}

/** Returns the error for a name that is malformed, or that names nothing in this chain. */
export const notFoundError = (message: string): RequestFailure =>
  Object.assign(new Error(message), { code: 'name-not-found' });

function throwIfRefused<Value extends object>(value: Value): Exclude<Value, { readonly refused: unknown }> {
  if ('refused' in value) throw new NotProved(String(value.refused));
  return value as Exclude<Value, { readonly refused: unknown }>;
}

const { certificate } = receiptSchema.shape;
const headersSchema = z.object({
  blocks: z.array(z.object({ ...servedHeaderSchema.shape, certificate: z.nullable(certificate) })).max(256),
});

const fetchBytes = async (path: string): Promise<Bytes> =>
  new Uint8Array(await (await fetchOrThrow(path)).arrayBuffer());

export async function fetchJson<Value>(path: string, schema: z.core.$ZodType<Value>): Promise<Value> {
  const { success, data } = z.safeParse(schema, await (await fetchOrThrow(path)).json().catch(() => null));
  if (!success) throw new NotProved('answer-malformed');
  return data;
}

/** Returns the node's claim of its highest and its lowest block. */
export const fetchExtent = (): Promise<{ head: number; lowest: number }> =>
  fetchJson('v1/blocks?limit=1', z.object({ head: z.int(), lowest: z.int() }));

/** Returns a document's visible ASCII, which does not depend on the encoding, a byte order mark, or line ends. */
const essenceOf = (document: Bytes): Bytes => document.filter((byte) => byte > 0x20 && byte < 0x7f);

/** Throws `WrongGenesis` unless the visitor's document is the one that the server claims for its chain. */
export async function checkOwnGenesis(own: Bytes): Promise<void> {
  const served = await fetchBytes('v1/genesis');
  if (equalBytes(own, served)) return;
  if (equalBytes(essenceOf(own), essenceOf(served)))
    throw new WrongGenesis(
      "your file has the text of this chain's genesis document, but other line ends, spaces or another encoding. " +
        'The chain id is a hash of the exact bytes, so give a copy that no editor has saved',
    );

  const genesis = parseGenesis(crypto, own, new TextDecoder().decode(own));
  throw new WrongGenesis(
    'refused' in genesis
      ? "your file is not a genesis document. Give the network's genesis.json, or remove the file. The console checks receipts and other proofs"
      : `your genesis document is of the chain "${genesis.name}" with the id ${toHex(genesis.chainId)}, but this server shows another chain. Check that the file and the address are of the same network`,
  );
}

/** The visitor's own facts, which no server may choose. */
export interface Trusted {
  readonly document?: Bytes | undefined;
  readonly recoveries: readonly string[];
}

export type ProvedBlock = Awaited<ReturnType<ExploredChain['fetchVerifiedBlock']>>;

export class ExploredChain {
  readonly genesis: Genesis;
  readonly ledger: LedgerClient;
  readonly epochs: EpochChain;
  /** Without TLS, the form for the token has asked for the user's permission. */
  readonly node = { url: new URL('.', location.href).href, token: currentToken(), allowHttp: true };

  static async open(trusted: Trusted): Promise<ExploredChain> {
    return new ExploredChain(trusted.document ?? (await fetchBytes('v1/genesis')), trusted);
  }

  private constructor(document: Bytes, { recoveries: accepted }: Trusted) {
    const recoveries = accepted.map((hash) => asHash(hexToBytes(hash)));
    this.genesis = {
      ...throwIfRefused(parseGenesis(crypto, document, new TextDecoder().decode(document))),
      recoveries,
    };
    this.ledger = new LedgerClient({ ...this.node, timeoutMs: ANSWER_MS, genesis: document, recoveries });
    this.epochs = this.ledger.epochs;
  }

  /**
   * Fetches and verifies the epoch proofs.
   * The server can withhold epochs, but it cannot invent them, nor take back one that this page knows.
   */
  async learnEpochs(): Promise<void> {
    const known = decodeEpochsFile(await fetchBytes('v1/epochs'), this.genesis, this.epochs);
    if (!(known instanceof EpochChain)) throw new NotProved(known.refused);
    if (known.missingRecoveries.length > 0) throw new NotProved('recovery-missing'); // REC-49
  }

  /** True if an epoch names an application, or if the node runs one although no epoch does. */
  async hasApplication(): Promise<boolean> {
    if (this.epochs.documents.some(({ app }) => app !== undefined)) return true;
    return fetchOrThrow('v1/results/1').then(
      () => true,
      ({ code }: RequestFailure) => code !== 'app-absent',
    );
  }

  /** Returns the headers below a height, or the newest ones. The highest comes first. */
  async fetchVerifiedHeaders(limit: number, below?: number): Promise<BlockHeader[]> {
    const from = below === undefined ? '' : `&from=${Math.max(1, below - limit)}`;
    const { blocks } = await fetchJson(
      `v1/blocks?limit=${Math.min(limit, (below ?? limit + 1) - 1)}${from}`,
      headersSchema,
    );

    const headers: BlockHeader[] = [];
    for (const { certificate, ...block } of blocks.toReversed()) {
      const bytes = hexToBytes(block.headerBytes);
      const child = headers.at(-1);
      if (child !== undefined && !equalBytes(child.parent, blockHash(crypto.sha256, bytes)))
        throw new NotProved('chain-broken');
      if (child !== undefined)
        headers.push(decodeHeader(bytes)!); // its hash is proved
      else if (certificate !== null)
        headers.push(throwIfRefused(verifyServedHeader({ ...block, certificate }, this)).header);
    }
    return headers;
  }

  async fetchVerifiedBlock(height: number) {
    const form = await fetchJson(`v1/blocks/${height}`, blockSchema);
    const { bundles, ...decided } = throwIfRefused(verifyServedBlock(form, this));
    const { header } = decided;
    if (header.height !== height) throw new NotProved('another-block');

    const transactions = bundles.flatMap((bundle) => bundle.transactions.map((bytes) => ({ bytes, bundle })));
    // The block's epoch is known, because the signatures of its members were verified above.
    return { ...decided, form, bundles, transactions, document: this.epochs.at(header.epoch)! };
  }

  /** Returns a file for `synod verify`. It reaches up to the next block that comes with its own certificate. */
  async buildChainFile(first: ProvedBlock): Promise<Bytes> {
    // The links of the first block do not say where the file ends, because another node may answer for the next one.
    const records: Bytes[] = [];
    let last = first;
    while (last.checked.links.length > 0) {
      if (records.length === LINKS_MAX) throw new NotProved('chain-uncertified');
      const { checked, bundles, header } = last;
      records.push(encodeChainBlockRecord({ headerBytes: checked.headerBytes, bundles, certificate: null }));
      last = await this.fetchVerifiedBlock(header.height + 1);
    }
    records.push(encodeChainBlockRecord({ ...last.checked, bundles: last.bundles }));

    const proofs = this.epochs.proofs.slice(0, epochNeeded(last.checked.certificate));
    return concat(CHAIN_TAG, this.genesis.chainId, ...proofs.map(encodeProofRecord), ...records);
  }

  /** Returns a file for `synod verify`. */
  buildReceipt({ checked, bundles, transactions }: ProvedBlock, index: number): string {
    const shared = receiptBase(checked, { crypto, epochs: this.epochs });
    const proof = transactionTree(crypto.sha256, bundles).inclusionProof(index).map(toHex);
    return JSON.stringify({ ...shared, index, proof, transaction: toBase64(transactions[index]!.bytes) });
  }

  /** Returns the evidence, and a file for `synod verify`. */
  async fetchVerifiedEvidence(id: string) {
    const { genesis, epochs } = this;
    const served = await fetchBytes(`v1/evidence/${encodeURIComponent(id)}`);
    const evidence = throwIfRefused(readEvidenceFile(served, genesis, crypto, epochs));

    // The served file may lack epoch proofs that this page knows, and that a later reader needs [PRF-6].
    const records = throwIfRefused(decodeEvidenceFile(served, genesis.chainId));
    return { ...evidence, file: encodeProvenEvidenceFile(genesis, records, { epochs, crypto }) };
  }
}
