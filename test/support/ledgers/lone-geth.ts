// The real EVM driver with one real geth, and a stand-in for the node. The test makes the blocks of synod by hand, with
// fixed times and hashes, so the EVM's blocks are the same in every run.

import { mkdirSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { fromPrefixedHex } from '../../../apps/drivers/evm/geth.ts';
import { callRpc } from '../../../apps/drivers/shared/setup.ts';
import { resolveAppModule } from '../../../daemon/process/project-files.ts';
import { sha256 } from '../../../hosting/contract/driver.ts';
import { AppProcess } from '../../../hosting/process/app-process.ts';
import { isNoOp } from '../../../protocol/engine/no-op.ts';
import { freePort } from '../hosts/epoch-net.ts';
import { answersWith } from './balancer.ts';

/** `npm run test:geth` names another geth. */
export const GETH = process.env.SYNOD_GETH ?? 'geth';
/** In the year 2100, so that no tick is due. */
const FIRST_SECOND = 4_102_444_800;
const OWN = sha256('own');

export type EthBlock = Record<'hash' | 'number' | 'gasUsed' | 'miner' | 'slotNumber', string> & {
  readonly transactions: string[];
  readonly withdrawals: unknown[];
};

export class LoneGeth {
  app!: AppProcess;
  program = GETH;
  /** The code of the node's readiness. */
  notReady: string | null = null;
  url = '';
  output = '';
  /** The fields of the next blocks. */
  block: { settings: string; version: number; skipped?: Uint8Array[] };
  /** While this is false, the node's own submissions are refused, and all blocks are the test's. */
  isOrdering = false;
  height = 0;
  second = FIRST_SECOND;
  readonly #directory: string;
  readonly #settings: string;
  readonly #flags: readonly string[];

  constructor(directory: string, settings: object, flags: readonly string[] = []) {
    mkdirSync(directory);
    this.#directory = directory;
    this.#settings = JSON.stringify(settings);
    this.#flags = flags;
    this.block = { settings: this.#settings, version: 1 };
  }

  async open(callMsMax = 120_000): Promise<this> {
    this.url = `http://127.0.0.1:${await freePort()}`;
    this.app = await AppProcess.start({
      module: resolveAppModule('evm'),
      options: [
        '--rpc',
        this.url.slice('http://'.length),
        '--any-version',
        this.program,
        '--cache',
        '64',
        ...this.#flags,
      ],
      chain: { chainId: sha256('chain'), name: 'lone', directory: this.#directory, settings: this.#settings },
      callMsMax,
      quorumTime: Date.now,
      whyNotReady: () => this.notReady,
      output: (text) => {
        this.output += text;
      },
      // The blocks for the node's own messages have no new time, so they seal nothing.
      submit: async (all) => {
        await pause(0);
        const own = all.filter((each) => !isNoOp(each));
        const isWanted = this.isOrdering && (await this.order(own, OWN).then(Boolean, () => false));
        return isWanted ? { count: all.length, height: this.height } : { count: all.length, refused: 'busy' };
      },
    });
    this.height = this.app.position.height;
    await answersWith(this.url, 200);
    return this;
  }

  call = <Result = string>(method: string, ...params: unknown[]) => callRpc<Result>(this.url, method, params);

  order(transactions: readonly Uint8Array[], key: Uint8Array) {
    const height = ++this.height;
    const facts = { height, hash: sha256(`${height}`), time: 1_000 * this.second, ...this.block };
    return this.app.execute({ ...facts, transactions, submitters: transactions.map(() => key) });
  }

  /** Orders the transactions under another key, a minute later, and returns the new head. */
  async seal(raws: readonly string[] = []): Promise<EthBlock> {
    this.second += 60;
    await this.order(raws.map(fromPrefixedHex), sha256('other'));
    return this.call<EthBlock>('eth_getBlockByNumber', 'latest', false);
  }

  /** The timestamp of the next seal. */
  get nextSecond(): number {
    return this.second + 60;
  }
}
