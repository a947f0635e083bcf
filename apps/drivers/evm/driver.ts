// `--app evm`: runs a stock geth as the application (ADR 34). synod orders raw transactions, and every node's
// geth builds the same block from them. Users get geth's RPC, so wallets and tools work unchanged.
//
// The path of a transaction:
//   1. A user sends it to one node's RPC (front.ts). That node's geth checks it, and keeps it in its pool.
//   2. pool.ts submits it to synod, which orders it.
//   3. On every node, `execute` adds it to the backlog (backlog.ts), and to that node's pool.
//   4. EVM timestamps are whole seconds and must grow, so many blocks of synod may pass. The first one that is due
//      seals an EVM block: seal.ts chooses from the backlog, geth builds the block, and it is final at once.
// transaction.ts and senders.ts read transactions, and debts.ts keeps the account of wasted work. geth.ts starts geth,
// genesis.ts makes its genesis file, export-file.ts checks a snapshot, and setup.ts and cost.ts serve the commands.
//
// Invariants:
//   - geth's chain is the only stored state, and the hash of its head is the application hash.
//   - Each attribute of an EVM block comes from the log, from the parent block, or from the signed settings.
//   - An EVM header names the block of synod that sealed it: the height in `extraData`, and the hash in `mixHash`.
//   - The backlog is empty after each seal. So `open` reports the height of the last seal, and executing the later
//     blocks again rebuilds the same backlog.
//   - An error of the local geth must not look like an invalid transaction, or members would build different blocks.
//     The driver throws for every error that is no verdict, and is restarted with its geth.
//
// The chain rests after a heavy block (DRV-16). Ethereum's prices assume twelve seconds for a block, and this chain has
// one. A fixed rate of gas would have to assume the worst code, which is twenty times slower than usual code. So each
// member submits a done message, and the chain rests for as long as a quorum has worked. A liar cannot hurry a quorum,
// and silence only brings the fixed rate of one block's gas in 30 seconds.
//
// Timestamps never run ahead of the clock, also in `synod dev`. Scripts then wait up to a second for each transaction,
// but development and production behave alike.
//
// Example: the head has the timestamp 10. Blocks 41 and 42 of synod have the times 10.3 and 10.8, and only fill the
// backlog. Block 43 has the time 11.05, and seals an EVM block with the timestamp 11 from the transactions of all
// three.

import { readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { RLP } from '@ethereumjs/rlp';
import { type LocalOptions, readOptions } from '../../../hosting/contract/driver.ts';
import type { AppContext, Application, AppNode, OrderedBlock, Position } from '../../ledger/index.ts';
import { IDLE_LAG_MS, keepTime, quorumTime, transactionHash } from '../../ledger/index.ts';
import { settingsReader } from '../shared/setup.ts';
import { Backlog, encodeDoneMessage } from './backlog.ts';
import { measureWorstBlockSeconds } from './cost.ts';
import { checkHeaders } from './export-file.ts';
import { serveEvmRpc } from './front.ts';
import {
  AMSTERDAM_GAS_LIMIT,
  buildGethGenesis,
  type EvmSettings,
  readSettings,
  requiredDriverVersion,
} from './genesis.ts';
import {
  type EvmHead,
  fromPrefixedHex,
  GethProcess,
  hex,
  isAmsterdam,
  synodHeightOf,
  toHexQuantity,
  type Withdrawal,
} from './geth.ts';
import { PendingPool } from './pool.ts';
import { chooseBlock } from './seal.ts';
import { createSenderLookup, type Senders } from './senders.ts';
import { evmSetup } from './setup.ts';

/** geth keeps the states of 128 blocks only in memory, and its database buffers a few more. */
const UNSAFE_BLOCKS = 160;
/** The pending transactions at the last clean stop. Each is checked again, so the file may be old or cut. */
const POOL_FILE = 'pending-transactions';
const SYNC_MS = 10_000;
const SLOTS_MAX = 32;
const BLAME_MS = 60_000;
/** A block's gas limit differs from its parent's by less than this part. */
const GAS_LIMIT_STEP = 1_024;
/** With these codes, the node may not have executed the newest blocks. */
const BEHIND = /^(replaying|catching-up|behind|block-missing|application|app-slow)$/;
const CATCH_UP_MS = { look: 2, max: 10_000 };

/** geth's answer to `testing_buildBlockV1`, as far as it is read. */
interface BuiltBlock {
  readonly executionPayload: { readonly blockHash: string };
  readonly executionRequests: unknown;
}

export default class EvmDriver implements Application {
  readonly name = 'evm';
  versions = [1];
  #chain!: AppContext;
  #geth!: GethProcess;
  #senders!: Senders;
  #parseSettings!: (text: string) => EvmSettings;
  #settings!: EvmSettings;
  #backlog!: Backlog;
  #pool: PendingPool | undefined;
  #durable = 0;
  /** The height of the last block of synod. */
  #height = 0;
  #isSealing = false;
  /** The tick that the next caller of `catchUp` shares, if it has not left yet. */
  #nextTick: Promise<number> | undefined;
  readonly #blamed = new Set<string>();

  async open(chain: AppContext) {
    const options = readOptions(chain.options, evmSetup.rpcPort);
    this.#chain = chain;
    this.#parseSettings = settingsReader(chain.settings, readSettings);
    this.#settings = this.#parseSettings(chain.settings);

    this.#geth = new GethProcess(chain, options, buildGethGenesis(this.#settings, hex(chain.chainId), options.genesis));
    this.#senders = createSenderLookup(this.#geth.call);
    await this.#geth.open();
    const capabilities = await this.#geth.call<string[]>('engine_exchangeCapabilities', []);
    if (capabilities.includes('engine_newPayloadV5')) this.versions = [1, 2];

    // After a crash geth still knows later blocks.
    // It ignores a choice of one of them until it has been told a head once.
    await this.#setFinalHead((await this.#fetchBlock('latest')).hash);
    if (chain.node !== undefined) await this.#startServingUsers(chain.node, options);

    const position = this.#sealedPosition;
    const blockHash = position.height === 0 ? undefined : fromPrefixedHex(this.#head.mixHash);
    return { ...position, blockHash, durable: this.#durable };
  }

  /** [DRV-4] Adds the block's transactions to the backlog, and seals an EVM block if one is due at the block's time. */
  async execute(block: OrderedBlock) {
    const { height, time, transactions, submitters, membership = { members: [], quorum: 0 } } = block;
    const backlog = this.#backlog;
    // The seal names a failing transaction itself, so the node need not search on copies of geth's folder.
    this.#chain.executing?.(null);

    this.#settings = this.#parseSettings(block.settings);
    if (requiredDriverVersion(this.#settings) > block.version)
      throw new Error('the settings have a fork that the version lacks');

    const skipped = new Set(block.skipped?.map(hex));
    backlog.isSkipped = ({ raw }) => skipped.size > 0 && skipped.has(hex(transactionHash(fromPrefixedHex(raw))));
    const keys = submitters.map((key) => hex(key).slice(2));
    const news = await backlog.add(transactions, keys, time, membership);
    await this.#pool?.addFromLog(news);

    if (Math.floor(time / 1_000) >= backlog.nextSealTime(this.#settings.idleSeconds)) await this.#sealBlock(block);
    this.#height = height;
    return {
      height,
      hash: fromPrefixedHex(this.#head.hash),
      durable: this.#durable,
      debtSeconds: this.#backlog.debts.longestSeconds(backlog.queues),
    };
  }

  /**
   * [DRV-8] `account`: the data is an address and any storage slots.
   * The proof has the header and the nodes of `eth_getProof`.
   */
  async query(path: string, data: Uint8Array) {
    const { call } = this.#geth;
    // Only a command can ask a copy without a node.
    if (path === 'cost' && this.#chain.node === undefined)
      return { value: Buffer.from(String(await measureWorstBlockSeconds(call, this.#settings.gasLimit))) };

    const count = (data.length - 20) / 32;
    if (path !== 'account' || !Number.isInteger(count) || count > SLOTS_MAX) return { refused: 'query-unknown' };

    const slots = Array.from({ length: count }, (_, index) => hex(data.subarray(20 + 32 * index, 52 + 32 * index)));
    const { number } = this.#head;
    type Proof = { accountProof: string[]; storageProof: { proof: string[] }[] };
    const found = await call<Proof>('eth_getProof', hex(data.subarray(0, 20)), slots, number);
    const header = await call<string>('debug_getRawHeader', number);

    const parts = [[header], found.accountProof, ...found.storageProof.map(({ proof }) => proof)];
    return { value: data, proof: RLP.encode(parts.map((nodes) => nodes.map(fromPrefixedHex))) };
  }

  /** [DRV-7] The file has all EVM blocks. The backlog is left out, since no hash covers it. */
  async export(file: string): Promise<Position> {
    await this.#awaitWithProgress(this.#geth.call('admin_exportChain', file), async () => (await stat(file)).size);
    return this.#sealedPosition;
  }

  async import(file: string, certified: Position): Promise<Position> {
    const { call } = this.#geth;
    const amsterdamTime = await checkHeaders(file, certified.hash, this.#chain.progress);
    if (amsterdamTime !== this.#geth.amsterdamTime) await this.#geth.start(amsterdamTime);
    await this.#awaitWithProgress(call('admin_importChain', file), () => call('eth_blockNumber'));
    await this.#setFinalHead(hex(certified.hash));
    return this.#sealedPosition;
  }

  async close(): Promise<void> {
    if (this.#pool === undefined) return;
    await writeFile(
      join(this.#chain.directory, POOL_FILE),
      this.#pool.shared.map((raw) => `${raw}\n`),
    );
  }

  async #startServingUsers(node: AppNode, options: LocalOptions): Promise<void> {
    const geth = this.#geth;
    const backlog = () => (this.#isSealing || BEHIND.test(node.whyNotReady?.() ?? '') ? null : this.#backlog);
    const pool = new PendingPool({
      node,
      geth: geth.call,
      senders: this.#senders,
      chainId: this.#settings.chainId,
      backlog,
    });
    this.#pool = pool;

    const saved = await readFile(join(this.#chain.directory, POOL_FILE), 'latin1').catch(() => '');
    await this.#watchPool(saved.split('\n'));

    await serveEvmRpc({ options, node, geth, pool, catchUp: () => this.#catchUp(node) });
    void pool.run();
    void keepTime(node, () => ({ height: this.#height, dueAt: this.#tickAt }));
    setInterval(() => this.#syncToDisk().catch(() => undefined), SYNC_MS);
    setInterval(() => this.#blamed.clear(), BLAME_MS);
  }

  async #watchPool(saved?: readonly string[]): Promise<void> {
    await this.#geth.call('eth_subscribe', 'newPendingTransactions');
    this.#geth.own.onNotice = () => this.#pool?.wake();
    await this.#pool?.refill(saved);
  }

  get #head(): EvmHead {
    return this.#backlog.head;
  }

  get #sealedPosition(): Position {
    return { height: synodHeightOf(this.#head), hash: fromPrefixedHex(this.#head.hash) };
  }

  /** The quorum's clock. While that is unknown, every block counts as old. */
  get #now(): number {
    return (this.#chain.node && quorumTime(this.#chain.node)) ?? Number.POSITIVE_INFINITY;
  }

  get #tickAt(): number {
    if (this.#isSealing) return Number.POSITIVE_INFINITY;
    return 1_000 * this.#backlog.nextSealTime(this.#settings.idleSeconds) + (this.#backlog.isBusy ? 0 : IDLE_LAG_MS);
  }

  /** A tick is ordered after all that any node has already executed. A node that cannot tick answers as it is. */
  async #catchUp(node: AppNode): Promise<void> {
    const end = performance.now() + CATCH_UP_MS.max;
    this.#nextTick ??= pause(CATCH_UP_MS.look).then(() => {
      this.#nextTick = undefined;
      return Promise.race([node.tick().catch(() => 0), pause(CATCH_UP_MS.max, 0)]);
    });
    const height = await this.#nextTick;
    while (this.#height < height && performance.now() < end) await pause(CATCH_UP_MS.look);
  }

  #fetchBlock(number: string): Promise<EvmHead> {
    return this.#geth.call('eth_getBlockByNumber', number, false);
  }

  /** Makes a block the head, and final. */
  async #setFinalHead(hash: string): Promise<void> {
    const choice = { headBlockHash: hash, safeBlockHash: hash, finalizedBlockHash: hash };
    await this.#geth.call('engine_forkchoiceUpdatedV3', choice, null);
    const head = await this.#fetchBlock('latest');
    if (head.hash !== hash) throw new Error(`geth has not made ${hash} its head`);
    this.#backlog = new Backlog(head, this.#settings.chainId, this.#senders);
  }

  /** Syncs geth's files, and raises the durable height. If this fails, synod's log only keeps more blocks. */
  async #syncToDisk(): Promise<void> {
    const safe = await this.#fetchBlock(toHexQuantity(Math.max(0, Number(this.#head.number) - UNSAFE_BLOCKS)));
    await this.#geth.sync();
    this.#durable = synodHeightOf(safe);
  }

  async #sealBlock(block: OrderedBlock): Promise<void> {
    const backlog = this.#backlog;
    this.#isSealing = true;
    // [DRV-16] The gas limit bounds the work, so a seal may take any time while geth still answers.
    await this.#awaitWithProgress(this.#buildAndImportBlock(block), () =>
      this.#geth.call('eth_blockNumber').then(() => performance.now()),
    );
    this.#isSealing = false;

    for (const key of [...backlog.blamed].filter((each) => !this.#blamed.has(each))) {
      console.error(`the key ${key} submits invalid transactions`);
      this.#blamed.add(key);
    }
    for (const line of backlog.debts.charged) console.error(line);

    const isAwaited = this.#backlog.headSeconds > 1 && this.#now < 1_000 * this.#backlog.nextSealTime(1);
    if (isAwaited) this.#chain.node?.submit(encodeDoneMessage(this.#head)).catch(() => undefined);
    this.#pool?.onBlockSealed(backlog);
  }

  /** Builds the next block, and makes it the head. No member has a say in any attribute. */
  async #buildAndImportBlock(block: OrderedBlock): Promise<void> {
    const { call } = this.#geth;
    const head = this.#head;
    const timestamp = Math.floor(block.time / 1_000);
    const hasFork = await this.#maybeActivateFork(timestamp);

    const { feeRecipient } = this.#settings;
    const gasLimit = Math.max(this.#settings.gasLimit, hasFork ? AMSTERDAM_GAS_LIMIT : 0);
    const attributes = (withdrawals: readonly Withdrawal[]) => ({
      ...{ timestamp: toHexQuantity(timestamp), suggestedFeeRecipient: feeRecipient, withdrawals },
      ...{ prevRandao: hex(block.hash), parentBeaconBlockRoot: hex(block.hash) },
      ...(hasFork && { slotNumber: toHexQuantity(Number(head.number) + 1) }),
    });
    const extraData = `0x${block.height.toString(16).padStart(16, '0')}`;

    // Otherwise a local flag would decide the gas limit, and so the hash.
    await call('miner_setGasLimit', toHexQuantity(gasLimit));
    const lowest = Number(head.gasLimit) - Math.floor(Number(head.gasLimit) / GAS_LIMIT_STEP);
    const { executionPayload: payload, executionRequests } = await chooseBlock<BuiltBlock>({
      ...{ backlog: this.#backlog, senders: this.#senders, timestamp, isAmsterdam: hasFork, seed: hex(block.hash) },
      gasLimit: Math.min(Number(head.gasLimit), Math.max(gasLimit, lowest)),
      build: (raws, withdrawals) => call('testing_buildBlockV1', head.hash, attributes(withdrawals), raws, extraData),
      suspect: (raw) => this.#chain.executing?.(fromPrefixedHex(raw)),
    });

    type PayloadStatus = { status: string; validationError: string | null };
    const method = hasFork ? 'engine_newPayloadV5' : 'engine_newPayloadV4';
    const answer = await call<PayloadStatus>(method, payload, [], hex(block.hash), executionRequests);
    if (answer.status !== 'VALID') throw new Error(`geth's own block is ${answer.status}: ${answer.validationError}`);
    await this.#setFinalHead(payload.blockHash);
  }

  /**
   * [DRV-21] Returns true if the next block has Amsterdam's rules. geth reads a fork's time only at its start, so it
   * starts again at the first such block. A later switch cannot take the fork back.
   */
  async #maybeActivateFork(timestamp: number): Promise<boolean> {
    const isTime = 1_000 * timestamp >= Date.parse(this.#settings.forks.amsterdam ?? '');
    // The limit follows its setting only slowly.
    const isDue = isAmsterdam(this.#head) || (isTime && Number(this.#head.gasLimit) >= AMSTERDAM_GAS_LIMIT);
    const isActiveInGeth = timestamp >= (this.#geth.amsterdamTime ?? Number.POSITIVE_INFINITY);
    if (isDue === isActiveInGeth) return isDue;

    await this.#geth.start(isDue ? timestamp : undefined);
    await this.#watchPool();
    return isDue;
  }

  /** Reports progress for as long as the measure changes. */
  async #awaitWithProgress(work: Promise<unknown>, measure: () => Promise<unknown>): Promise<void> {
    let last: unknown;
    const timer = setInterval(async () => {
      const now = await measure().catch(() => last);
      if (now !== last) this.#chain.progress?.();
      last = now;
    }, 1_000);
    await work.finally(() => clearInterval(timer));
  }
}
