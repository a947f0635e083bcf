// `--app abci`: runs a program that speaks ABCI 2.0, CometBFT's interface for applications in any language (ADR 34).
// One block of synod is one ABCI block, and the application hash is the SHA-256 of the program's `app_hash`.
//
// The difference from CometBFT: synod decides a block before any program has seen it, so no program can reject a
// proposal. ProcessProposal runs after the decision instead, on every member alike, and filters the transactions.
// PrepareProposal is never called, and there are no vote extensions.
//
// `execute` takes these steps for each block:
//   1. ProcessProposal chooses the transactions that the program gets (propose.ts).
//   2. FinalizeBlock executes them.
//   3. The results are stored for the RPC (results.ts).
//   4. Commit makes the state durable, and the pending transactions are checked again (mempool.ts).
// connection.ts speaks the socket protocol, rpc.ts serves CometBFT's RPC to users, and setup.ts reads the settings.
//
// The program's own height, from Info, says where to continue. Results are stored before Commit, so a committed block
// never lacks them. Example: the host crashes between steps 3 and 4 of block 8. Info then reports height 7, so block 8
// is executed again, and its results replace the stored ones.

import { ResponseProcessProposal_ProposalStatus as Status } from 'cosmjs-types/tendermint/abci/types';
import type { AppContext, Application, OrderedBlock, Result } from '../../ledger/index.ts';
import { IDLE_LAG_MS, keepTime } from '../../ledger/index.ts';
import { readOptions, settingsReader, sha256 } from '../shared/setup.ts';
import { type Abci, startProgram } from './connection.ts';
import { Mempool } from './mempool.ts';
import { acceptedOf } from './propose.ts';
import { ResultStore, upperHex } from './results.ts';
import { NOBODY, serveRpc, VERSIONS } from './rpc.ts';
import { type AbciGenesis, abciSetup, checkProgram, genesisOf, readSettings } from './setup.ts';

const timestampOf = (ms: number, nanos = 0) => ({
  seconds: BigInt(Math.floor(ms / 1_000)),
  nanos: (ms % 1_000) * 1e6 + nanos,
});

export default class AbciDriver implements Application {
  readonly name = 'abci';
  #consensus!: Abci;
  #mempool!: Mempool;
  #store!: ResultStore;
  #settingsOf!: (text: string) => { readonly idleSeconds: number };
  /** The time of the next tick. Cosmos SDK answers no query before block 1, so the first is due at once. */
  #dueAt = 0;

  async open(chain: AppContext) {
    const options = readOptions(chain.options, abciSetup.rpcPort);
    checkProgram(options);
    const genesis = genesisOf(chain.settings, options.genesis);
    const chainId = genesis.chain_id ?? chain.name;
    const { consensus, mempool, query } = await startProgram(chain, options.command);
    const info = await query('info', VERSIONS);
    const height = Number(info.lastBlockHeight);
    const { appHash } =
      height === 0 ? await consensus('initChain', initChainOf(genesis, chainId)) : { appHash: info.lastBlockAppHash };
    this.#settingsOf = settingsReader(chain.settings, readSettings);
    this.#consensus = consensus;
    this.#mempool = new Mempool(mempool);
    this.#store = new ResultStore(chain.directory, height);
    const last = this.#store.block(height);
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
   * [DRV-9] Executes and commits the transactions that the program accepts. The others get the refusal
   * `not-proposable`.
   */
  async execute(block: OrderedBlock) {
    const { height, time, transactions } = block;
    const hashes = transactions.map((tx) => sha256(tx));
    const requestOf = (positions: readonly number[]) => ({
      height: BigInt(height),
      // Two blocks may have the same millisecond, and ABCI's time must grow.
      time: timestampOf(time, height % 1e6),
      txs: positions.map((position) => transactions[position]!),
      // A program that executes optimistically recognises a list by this hash.
      hash: sha256(block.hash, Buffer.concat(positions.map((position) => hashes[position]!))),
      nextValidatorsHash: sha256(),
      proposerAddress: NOBODY,
    });
    const positions = await acceptedOf(block, async (tried) => {
      const { status } = await this.#consensus('processProposal', { ...requestOf(tried), proposedLastCommit: {} });
      return status === Status.ACCEPT;
    });
    const { txs, ...request } = requestOf(positions);
    const { appHash, txResults, events } = await this.#consensus('finalizeBlock', {
      ...request,
      txs,
      decidedLastCommit: {},
    });
    if (txResults.length !== txs.length) throw new Error('FinalizeBlock must return one result for each transaction');
    const names = { hash: upperHex(request.hash), orderedHash: upperHex(block.hash), appHash: upperHex(appHash) };
    this.#store.put({ ...names, height, time, events }, txs, txResults);
    await this.#mempool.commit(height, txs, async () => {
      await this.#consensus('commit');
      this.#store.height = height;
    });
    this.#dueAt = time + 1_000 * this.#settingsOf(block.settings).idleSeconds + IDLE_LAG_MS;
    const results: Result[] = transactions.map(() => ({ refused: 'not-proposable' }));
    for (const [index, { code }] of txResults.entries())
      results[positions[index]!] = code === 0 ? 'applied' : { refused: `abci-${code}` };
    return { height, hash: sha256(appHash), results };
  }
}

function initChainOf(genesis: AbciGenesis, chainId: string) {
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
