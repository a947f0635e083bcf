// `--app evm`: runs a stock geth as the application (ADR 34). synod orders raw transactions, and every member's geth
// builds the same block from them. Users talk to geth's own RPC, so wallets and tools work unchanged.
//
// The path of a transaction:
//   1. A user sends it to one member's geth, which checks it and keeps it in its pool (mempool).
//   2. forwarder.ts submits it to synod, which orders it.
//   3. On every member, `execute` adds it to the backlog.
//   4. EVM timestamps are whole seconds and must grow, so many blocks of synod may pass. The first one in a later
//      second seals an EVM block: seal.ts chooses from the backlog, geth builds the block, and it is final at once.
// geth.ts starts geth, genesis.ts makes its genesis file, encoding.ts reads RLP, and setup.ts serves the commands.
//
// Invariants:
//   - geth's chain is the only stored state, and the hash of its head is the application hash.
//   - Each attribute of an EVM block comes from the sealing block of synod or from the signed settings.
//   - An EVM header names the block of synod that sealed it: the height in `extraData`, and the hash in `mixHash`.
//   - The backlog is empty after each seal. So `open` reports the height of the last seal, and executing the later
//     blocks again rebuilds the same backlog.
//   - An error of the local geth must not look like an invalid transaction, or members would build different blocks.
//     The driver throws for those errors (`FAULT`), and is restarted.
//
// Example: the head has the timestamp 10. Blocks 41 and 42 of synod have the times 10.3 and 10.8, and only fill the
// backlog. Block 43 has the time 11.05, and seals an EVM block with the timestamp 11 from the transactions of all
// three.

import { randomBytes } from 'node:crypto';
import { stat } from 'node:fs/promises';
import { RLP } from '@ethereumjs/rlp';
import type { AppContext, Application, AppNode, OrderedBlock, Position } from '../../ledger/index.ts';
import { IDLE_LAG_MS, keepTime } from '../../ledger/index.ts';
import { readOptions, settingsReader } from '../shared/setup.ts';
import { checkHeaders } from './encoding.ts';
import { PoolForwarder } from './forwarder.ts';
import { type EvmSettings, genesisOf, readSettings } from './genesis.ts';
import { bytesOf, type Geth, GethError, type Header, heightOf, hex, quantity, startGeth, syncGeth } from './geth.ts';
import { Senders } from './precheck.ts';
import { Backlog, type BuiltBlock, chooseBlock } from './seal.ts';
import { evmSetup } from './setup.ts';

/** geth keeps the states of 128 blocks only in memory, and its database buffers a few more. */
const UNSAFE_BLOCKS = 160;
const SYNC_MS = 10_000;
/** A fault of this geth has the same error code as a refusal of the transactions, and must not count as one. */
const FAULT = /state read failed|missing (parent|trie node)|not available|current head|closed|invalid timestamp/;
const SLOTS_MAX = 32;
const BLAME_MS = 60_000;

export default class EvmDriver implements Application {
  readonly name = 'evm';
  #chain!: AppContext;
  #geth!: Geth;
  #settingsOf!: (text: string) => EvmSettings;
  #settings!: EvmSettings;
  #height = 0;
  #head!: Header;
  #durable = 0;
  #backlog = new Backlog();
  #isSealing = false;
  readonly #blamed = new Set<string>();
  #forwarder: PoolForwarder | undefined;

  async open(chain: AppContext) {
    const options = readOptions(chain.options, evmSetup.rpcPort);
    this.#chain = chain;
    this.#settingsOf = settingsReader(chain.settings, readSettings);
    this.#settings = this.#settingsOf(chain.settings);
    const genesis = genesisOf(this.#settings, hex(chain.chainId), options.genesis);
    this.#geth = await startGeth(chain, options, genesis, () => this.#forwarder?.wake());
    // After a crash geth still knows later blocks.
    // It ignores a choice of one of them until it has been told a head once.
    await this.#choose((await this.#header('latest')).hash);
    if (chain.node !== undefined) await this.#serve(chain.node);
    const position = this.#sealed;
    const blockHash = position.height === 0 ? undefined : bytesOf(this.#head.mixHash);
    return { ...position, blockHash, durable: this.#durable };
  }

  /** [DRV-4] Adds the block's transactions to the backlog, and seals an EVM block if one is due at the block's time. */
  async execute(block: OrderedBlock) {
    this.#settings = this.#settingsOf(block.settings);
    for (const [index, transaction] of block.transactions.entries())
      this.#backlog.add(transaction, block.submitters[index]!, Number(this.#head.gasLimit));
    if (Math.floor(block.time / 1_000) >= this.#dueAt) await this.#seal(block);
    this.#height = block.height;
    return { height: block.height, hash: bytesOf(this.#head.hash), durable: this.#durable };
  }

  /**
   * [DRV-8] `account`: the data is an address and any storage slots.
   * The proof has the header and the nodes of `eth_getProof`.
   */
  async query(path: string, data: Uint8Array) {
    const count = (data.length - 20) / 32;
    if (path !== 'account' || !Number.isInteger(count) || count > SLOTS_MAX) return { refused: 'query-unknown' };
    const slots = Array.from({ length: count }, (_, index) => hex(data.subarray(20 + 32 * index, 52 + 32 * index)));
    const { number } = this.#head;
    type Proof = { accountProof: string[]; storageProof: { proof: string[] }[] };
    const found = await this.#geth<Proof>('eth_getProof', hex(data.subarray(0, 20)), slots, number);
    const header = await this.#geth<string>('debug_getRawHeader', number);
    const parts = [[header], found.accountProof, ...found.storageProof.map(({ proof }) => proof)];
    return { value: data, proof: RLP.encode(parts.map((nodes) => nodes.map(bytesOf))) };
  }

  /** [DRV-7] The file has all EVM blocks. The backlog is left out, since no hash covers it. */
  async export(file: string): Promise<Position> {
    await this.#patiently(this.#geth('admin_exportChain', file), async () => (await stat(file)).size);
    return this.#sealed;
  }

  async import(file: string, certified: Position): Promise<Position> {
    await checkHeaders(file, certified.hash, this.#chain.progress);
    await this.#patiently(this.#geth('admin_importChain', file), () => this.#geth('eth_blockNumber'));
    await this.#choose(hex(certified.hash));
    return this.#sealed;
  }

  async #serve(node: AppNode): Promise<void> {
    this.#forwarder = new PoolForwarder({
      node,
      geth: this.#geth,
      head: () => (this.#isSealing ? null : this.#head),
      buildFromPool: () => {
        const time = Math.max(Date.now(), 1_000 * (Number(this.#head.timestamp) + 1));
        return this.#build({ height: 0, hash: randomBytes(32), time }, null);
      },
    });
    await this.#geth('eth_subscribe', 'newPendingTransactions');
    void this.#forwarder.run();
    void keepTime(node, () => ({ height: this.#height, dueAt: this.#tickAt }));
    setInterval(() => this.#sync().catch(() => undefined), SYNC_MS);
    setInterval(() => this.#blamed.clear(), BLAME_MS);
  }

  get #sealed(): Position {
    return { height: heightOf(this.#head), hash: bytesOf(this.#head.hash) };
  }

  /** The second from which the next block is sealed. Timestamps are whole seconds, and must grow. */
  get #dueAt(): number {
    return Number(this.#head.timestamp) + (this.#backlog.all.size > 0 ? 1 : this.#settings.idleSeconds);
  }

  get #tickAt(): number {
    if (this.#isSealing) return Number.POSITIVE_INFINITY;
    return 1_000 * this.#dueAt + (this.#backlog.all.size > 0 ? 0 : IDLE_LAG_MS);
  }

  #header(number: string): Promise<Header> {
    return this.#geth('eth_getHeaderByNumber', number);
  }

  /** Makes a block the head, and final. */
  async #choose(hash: string): Promise<void> {
    const choice = { headBlockHash: hash, safeBlockHash: hash, finalizedBlockHash: hash };
    await this.#geth('engine_forkchoiceUpdatedV3', choice, null);
    const head = await this.#header('latest');
    if (head.hash !== hash) throw new Error(`geth has not made ${hash} its head`);
    [this.#head, this.#backlog, this.#isSealing] = [head, new Backlog(), false];
    this.#forwarder?.wake();
  }

  /** [DRV-14] Runs beside the blocks. If it fails, the log only keeps more. */
  async #sync(): Promise<void> {
    const safe = await this.#header(quantity(Math.max(0, Number(this.#head.number) - UNSAFE_BLOCKS)));
    await syncGeth(this.#chain.directory);
    this.#durable = heightOf(safe);
  }

  /** Builds from a list, or from geth's pool. No member has a say in any attribute. */
  #build(block: Pick<OrderedBlock, 'height' | 'hash' | 'time'>, raws: readonly string[] | null) {
    const attributes = {
      timestamp: quantity(Math.floor(block.time / 1_000)),
      prevRandao: hex(block.hash),
      parentBeaconBlockRoot: hex(block.hash),
      suggestedFeeRecipient: this.#settings.feeRecipient,
      withdrawals: [],
    };
    const extraData = `0x${block.height.toString(16).padStart(16, '0')}`;
    return this.#geth<BuiltBlock>('testing_buildBlockV1', this.#head.hash, attributes, raws, extraData);
  }

  async #seal(block: OrderedBlock): Promise<void> {
    this.#isSealing = true;
    // Otherwise a local flag would decide the gas limit, and so the hash.
    await this.#geth('miner_setGasLimit', quantity(this.#settings.gasLimit));
    const { executionPayload: payload, executionRequests } = await chooseBlock({
      backlog: this.#backlog,
      number: Number(this.#head.number),
      gasLimit: Number(this.#head.gasLimit),
      senders: new Senders(this.#geth),
      build: (raws) =>
        this.#build(block, raws).catch((error) => {
          if (error instanceof GethError && !FAULT.test(error.message)) return null;
          throw error;
        }),
      blame: (key) => {
        if (!this.#blamed.has(key)) console.error(`the key ${key} submits invalid transactions`);
        this.#blamed.add(key);
      },
    });
    type PayloadStatus = { status: string; validationError: string | null };
    const answer = await this.#geth<PayloadStatus>(
      'engine_newPayloadV4',
      payload,
      [],
      hex(block.hash),
      executionRequests,
    );
    if (answer.status !== 'VALID') throw new Error(`geth's own block is ${answer.status}: ${answer.validationError}`);
    await this.#choose(payload.blockHash);
  }

  /** Reports progress for as long as the measure changes. */
  async #patiently(work: Promise<unknown>, measure: () => Promise<unknown>): Promise<void> {
    let last: unknown;
    const timer = setInterval(async () => {
      const now = await measure().catch(() => last);
      if (now !== last) this.#chain.progress?.();
      last = now;
    }, 1_000);
    await work.finally(() => clearInterval(timer));
  }
}
