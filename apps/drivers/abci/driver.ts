// `--app abci`: runs a program that speaks ABCI 2.0, CometBFT's interface for applications in any language (ADR 34).
// One block of synod is one ABCI block, and the application hash is the SHA-256 of the program's `app_hash`.
//
// The difference from CometBFT: synod decides a block before any program has seen it, so no program can reject a
// proposal. ProcessProposal runs after the decision instead, on every member alike, and filters the transactions.
// PrepareProposal only rewrites single transactions, at the member that takes them. There are no vote extensions.
//
// `execute` takes these steps for each block:
//   1. Transactions beyond the block's limits (block-limits.ts), repeats, and transactions that the settings refuse are
//      left out. ProcessProposal chooses among the others (propose.ts).
//   2. FinalizeBlock executes them.
//   3. The results are stored for the RPC (results.ts).
//   4. Commit makes the state durable, and the pending transactions are checked again (mempool.ts).
// connection.ts speaks the socket protocol, rpc.ts serves CometBFT's RPC to users, and setup.ts reads the settings.
//
// Repeats are left out here, because members share no pool, and two of them can order one transaction at the same time.
// A success counts forever, and not for CometBFT's 10,000 transactions, because the stored results have every hash
// anyway. The settings can refuse by a pattern, because even `kvstore` panics at some transactions that all its checks
// accept, and a skip covers only the same bytes.
//
// The program's own height, from Info, says where to continue. Results are stored before Commit, so a committed block
// never lacks them. Example: the host crashes between steps 3 and 4 of block 8. Info then reports height 7, so block 8
// is executed again, and its results replace the stored ones.

import { ResponseProcessProposal_ProposalStatus as Status } from 'cosmjs-types/tendermint/abci/types';
import { readOptions, sha256 } from '../../../hosting/contract/driver.ts';
import type { AppContext, Application, OrderedBlock, Result } from '../../ledger/index.ts';
import { IDLE_LAG_MS, keepTime, quorumTime } from '../../ledger/index.ts';
import { settingsReader } from '../shared/setup.ts';
import {
  type BlockLimits,
  decodeDeclaration,
  LIMITS_VERSION,
  limitsOf,
  selectFittingTransactions,
} from './block-limits.ts';
import { type Abci, startProgram } from './connection.ts';
import { AbciMempool, REPEATED } from './mempool.ts';
import { maybeRewriteTransaction, selectAcceptedTransactions } from './propose.ts';
import { type AbciBlock, ResultStore, txHashHex, upperHex } from './results.ts';
import { NOBODY, serveRpc, VERSIONS } from './rpc.ts';
import { type AbciGenesis, abciSetup, checkProgram, loadAbciGenesis, readSettings } from './setup.ts';

const NO_VALIDATORS = { nextValidatorsHash: sha256(), proposerAddress: NOBODY };

const timestampOf = (ms: number, nanos = 0) => ({
  seconds: BigInt(Math.floor(ms / 1_000)),
  nanos: (ms % 1_000) * 1e6 + nanos,
});

export default class AbciDriver implements Application {
  readonly name = 'abci';
  readonly versions = [1, LIMITS_VERSION];
  #consensus!: Abci;
  #mempool!: AbciMempool;
  #store!: ResultStore;
  #parseSettings!: (text: string) => ReturnType<typeof readSettings>;
  /** Of the last block, or of the genesis document before the first block of this run. */
  #rules!: Pick<OrderedBlock, 'settings' | 'skipped'>;
  /** Of the genesis, and of the first block, for which InitChain may have set others. */
  #genesisLimits!: BlockLimits;
  #firstLimits!: BlockLimits;
  /** Of the last stored block. */
  #last: Pick<AbciBlock, 'version' | 'limits'> | undefined;
  /** The time of the next tick. Cosmos SDK answers no query before block 1, so the first is due at once. */
  #dueAt = 0;

  async open(chain: AppContext) {
    const options = readOptions(chain.options, abciSetup.rpcPort);
    checkProgram(options);
    const genesis = loadAbciGenesis(chain.settings, options.genesis);
    const chainId = genesis.chain_id ?? chain.name;

    const { consensus, mempool, query } = await startProgram(chain, options.command);
    const info = await query('info', VERSIONS);
    const height = Number(info.lastBlockHeight);
    const initRequest = initChainRequest(genesis, chainId);
    const initialized = height === 0 ? await consensus('initChain', initRequest) : undefined;
    const appHash = initialized?.appHash ?? info.lastBlockAppHash;

    this.#genesisLimits = limitsOf(initRequest.consensusParams.block);
    this.#firstLimits = limitsOf(initialized?.consensusParams?.block ?? initRequest.consensusParams.block);
    this.#parseSettings = settingsReader(chain.settings, readSettings);
    this.#consensus = consensus;
    this.#rules = chain;
    this.#mempool = new AbciMempool({
      abci: mempool,
      prepare: (tx) => maybeRewriteTransaction(tx, (txs) => this.#prepareProposal(chain, txs)),
      refusalReason: (tx, isPrepared) => this.#refusalReason(tx, isPrepared),
      nextBlock: () => ({
        limits: this.#limitsFor(this.#last?.version),
        version: this.#last && (this.#last.version ?? 1),
      }),
    });

    this.#store = new ResultStore(chain.directory, height);
    const last = this.#store.getBlock(height);
    this.#last = last;
    // A backup's check, or a state that was set aside, would otherwise share the real state.
    if (height > 0 && last === undefined)
      throw new Error(`the program is at height ${height} of another chain; it must keep its state in {dir}`);

    const { node } = chain;
    if (node !== undefined) {
      await serveRpc(options, { chainId, node, query, mempool: this.#mempool, store: this.#store });
      void keepTime(node, () => ({ height: this.#store.height, dueAt: this.#dueAt }));
    }
    return { height, hash: sha256(appHash), blockHash: last && Buffer.from(last.orderedHash, 'hex') };
  }

  /**
   * [DRV-33] Returns the limits of the next block, if it has this version. An earlier release did not store the
   * program's updates, so after a switch of the version only the genesis is known to every member.
   */
  #limitsFor(version: number | undefined): BlockLimits {
    if (this.#last === undefined) return this.#firstLimits;
    return (this.#last.version === version && this.#last.limits) || this.#genesisLimits;
  }

  async #prepareProposal({ node }: AppContext, txs: Uint8Array[]): Promise<Uint8Array[]> {
    const maxTxBytes = BigInt(this.#limitsFor(this.#last?.version).bytes);
    const time = (node && quorumTime(node)) ?? this.#store.getBlock(this.#store.height)?.time ?? 0;
    const next = { ...NO_VALIDATORS, height: BigInt(this.#store.height + 1), time: timestampOf(time) };
    return (await this.#consensus('prepareProposal', { ...next, txs, maxTxBytes, localLastCommit: {} })).txs;
  }

  /** Returns the error for a broadcast of these bytes, or undefined. The pattern is only for the bytes to order. */
  #refusalReason(tx: Uint8Array, isPrepared: boolean): string | undefined {
    const hash = txHashHex(tx);
    if (this.#store.hasSucceeded(hash)) return REPEATED;
    if (decodeDeclaration(tx) !== undefined) return 'these bytes are reserved for the driver';
    if (this.#rules.skipped?.some((each) => upperHex(each) === hash))
      return 'the operators have signed to skip this tx';
    return isPrepared && this.#isFiltered(tx) ? "the tx matches the network's refusePattern" : undefined;
  }

  /** [DRV-32] */
  #isFiltered(tx: Uint8Array): boolean {
    return this.#parseSettings(this.#rules.settings).refusePattern?.test(Buffer.from(tx).toString('latin1')) === true;
  }

  /**
   * [DRV-9] Executes and commits the transactions that the program accepts. The others get the refusal `block-full`,
   * `declaration`, `filtered`, `repeated` or `not-proposable`.
   */
  async execute(block: OrderedBlock) {
    const { height, time, settings, skipped } = block;
    this.#rules = { settings, skipped };
    const { hash, results } = await this.#mempool.commit(height, () => this.#finalizeAndCommit(block));
    this.#dueAt = time + 1_000 * this.#parseSettings(settings).idleSeconds + IDLE_LAG_MS;
    return { height, hash, results };
  }

  async #finalizeAndCommit(block: OrderedBlock) {
    const { height, time, transactions, submitters, version = 1 } = block;
    const limits = this.#limitsFor(version);
    const hasLimits = version >= LIMITS_VERSION;
    const fitting = hasLimits ? selectFittingTransactions(block, limits) : [...transactions.keys()];

    const hashes = transactions.map(txHashHex);
    const fits = new Set(fitting);
    const refusals = transactions.map((tx, position) => {
      if (hasLimits && decodeDeclaration(tx) !== undefined) return 'declaration';
      if (this.#isFiltered(tx)) return 'filtered';
      if (this.#store.hasSucceeded(hashes[position]!)) return 'repeated';
      return fits.has(position) ? undefined : 'block-full';
    });

    // [DRV-31] Copies are dropped from each tried list, so that a copy in a liar's queue does not hide an honest one.
    const withoutRefusedOrRepeated = (tried: readonly number[]) => {
      const seen = new Set<string>();
      return tried.filter((at) => refusals[at] === undefined && !seen.has(hashes[at]!) && seen.add(hashes[at]!));
    };
    const blockRequestFor = (positions: readonly number[]) => ({
      ...NO_VALIDATORS,
      height: BigInt(height),
      // Two blocks may have the same millisecond, and ABCI's time must grow.
      time: timestampOf(time, height % 1e6),
      txs: positions.map((position) => transactions[position]!),
      // A program that executes optimistically recognises a list by this hash.
      hash: sha256(block.hash, Buffer.from(positions.map((position) => hashes[position]).join(''), 'hex')),
    });

    const positionsOf = (indexes: readonly number[]) => indexes.map((index) => fitting[index]!);
    const chosen = await selectAcceptedTransactions(
      { submitters: fitting.map((at) => submitters[at]!) },
      async (tried) => {
        const request = { ...blockRequestFor(withoutRefusedOrRepeated(positionsOf(tried))), proposedLastCommit: {} };
        return (await this.#consensus('processProposal', request)).status === Status.ACCEPT;
      },
    );
    const accepted = positionsOf(chosen);
    const positions = withoutRefusedOrRepeated(accepted);

    const request = { ...blockRequestFor(positions), decidedLastCommit: {} };
    const { appHash, txResults, events, consensusParamUpdates } = await this.#consensus('finalizeBlock', request);
    if (txResults.length !== positions.length)
      throw new Error('FinalizeBlock must return one result for each transaction');

    const names = { hash: upperHex(request.hash), orderedHash: upperHex(block.hash), appHash: upperHex(appHash) };
    const next = { version, limits: consensusParamUpdates?.block ? limitsOf(consensusParamUpdates.block) : limits };
    this.#store.putBlock({ ...names, ...next, height, time, events }, request.txs, txResults);
    await this.#consensus('commit');
    this.#store.height = height;
    this.#last = next;

    const results: Result[] = refusals.map((refused) => ({ refused: refused ?? 'not-proposable' }));
    for (const position of accepted) results[position] = { refused: refusals[position] ?? 'repeated' };
    for (const [index, { code }] of txResults.entries())
      results[positions[index]!] = code === 0 ? 'applied' : { refused: `abci-${code}` };

    // A liar may order a copy too early, where it fails. So a failure ends only a transaction without a later copy.
    // The order is the program's, and a copy that is left out counts as later.
    const leftOut = [...hashes.keys()].filter((position) => refusals[position] === 'block-full');
    const lastCopies = new Map([...fitting, ...leftOut].map((position) => [hashes[position]!, position]));
    const done = positions.filter((at) => results[at] === 'applied' || lastCopies.get(hashes[at]!) === at);

    // A try counts if any copy fits. Otherwise a liar's copies could keep a failing transaction pending for ever.
    const tried = new Set(fitting.map((position) => hashes[position]!));
    const deferred = leftOut.map((position) => hashes[position]!).filter((hash) => !tried.has(hash));
    return { hash: sha256(appHash), results, done: done.map((position) => hashes[position]!), deferred };
  }
}

function initChainRequest(genesis: AbciGenesis, chainId: string) {
  const { params, validators } = genesis.consensus ?? { ...genesis, params: genesis.consensus_params };
  // [EXACT-1] CometBFT writes nanoseconds, and `Date.parse` reads only milliseconds.
  const nanos = Number(/\.\d{3}(\d{1,6})/.exec(genesis.genesis_time)?.[1]?.padEnd(6, '0') ?? 0);
  return {
    chainId,
    time: timestampOf(Date.parse(genesis.genesis_time), nanos),
    initialHeight: 1n,
    appStateBytes: Buffer.from(JSON.stringify(genesis.app_state)),
    validators: (validators ?? []).map(({ pub_key, power }) => ({
      pubKey: { ed25519: Buffer.from(pub_key.value, 'base64') },
      power,
    })),
    // The rest are CometBFT's defaults, which programs expect to find.
    consensusParams: {
      block: { maxBytes: params.block.max_bytes, maxGas: params.block.max_gas },
      evidence: { maxAgeNumBlocks: 100_000n, maxAgeDuration: { seconds: 172_800n }, maxBytes: 1_048_576n },
      validator: { pubKeyTypes: ['ed25519'] },
      version: {},
      abci: {},
    },
  };
}
