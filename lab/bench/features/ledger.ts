// The rows of the part `features` that use apps/examples/accounts. Their size is the number of accounts. The SDK and
// the commands verify the proof of every outcome and value.

import { equal, ok } from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { users } from '../../../apps/examples/accounts/users.ts';
import { writeKeyFile } from '../../../cli/shared/key-files.ts';
import { GENESIS_FILE } from '../../../cli/shared/network-files.ts';
import { LedgerClient, UserKey } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import type { Feature, Group } from './feature.ts';
import { idleCost } from './members.ts';
import { MEMBER, runTogether, Site, startCluster } from './site.ts';
import { measureCrowd } from './submissions.ts';

const ACCOUNTS = 200;
const size = [ACCOUNTS, 'accounts'] as const;
const BALANCE = 100;
const IN_FLIGHT = 200;

class Bank extends Site {
  readonly accounts: UserKey[] = [];
  #client: LedgerClient | null = null;

  async ledger(): Promise<LedgerClient> {
    const api = await this.apiOf(MEMBER);
    this.#client ??= new LedgerClient({ genesis: readFileSync(this.pathOf(GENESIS_FILE)), ...api });
    return this.#client;
  }

  async pay(from: UserKey, to: string, amount: number): Promise<void> {
    const { status } = await (await this.ledger()).as(from).send({ to, amount });
    equal(status, 'applied');
  }

  payAtRandom(): Promise<void> {
    return this.pay(this.inputs.pick(this.accounts), this.inputs.pick(this.accounts).id, 1);
  }

  async openAccounts(count: number): Promise<void> {
    await runTogether(IN_FLIGHT, async () => {
      while (this.accounts.length < count) {
        const account = new UserKey(this.inputs.bytes(32));
        this.accounts.push(account);
        await this.pay(users.bank, account.id, BALANCE);
      }
    });
  }
}

const features: readonly Feature<Bank>[] = [
  {
    name: 'a proved payment',
    via: 'SDK',
    size,
    unit: 'payment',
    figure: 'wait',
    measure: (bank) => bank.measureCalls(20, () => bank.payAtRandom()),
  },
  {
    name: 'a proved payment',
    via: 'command',
    size,
    unit: 'payment',
    figure: 'time',
    async measure(bank) {
      const key = SecretKey.generate();
      await writeKeyFile(bank.pathOf('user.key'), key, null);
      await bank.pay(users.bank, toHex(key.publicKey), BALANCE);

      const body = JSON.stringify({ to: users.bob.id, amount: 1 });
      return { ...(await bank.measureCommand(['ledger', 'send', body, '--key', 'user.key'], /applied/)), units: 1 };
    },
  },
  {
    name: `payments, ${IN_FLIGHT} users`,
    via: 'SDK',
    size,
    unit: 'payment',
    figure: 'rate',
    measure: (bank) => measureCrowd(bank, IN_FLIGHT, () => bank.payAtRandom()),
  },
  {
    name: 'a proved read',
    via: 'SDK',
    size,
    unit: 'read',
    figure: 'wait',
    async measure(bank) {
      const ledger = await bank.ledger();
      return await bank.measureCalls(50, async () => {
        const { value } = await ledger.value<number>(bank.inputs.pick(bank.accounts).id);
        ok(value !== undefined, 'the account is absent');
      });
    },
  },
  {
    name: 'a proved read',
    via: 'command',
    size,
    unit: 'read',
    figure: 'time',
    async measure(bank) {
      return { ...(await bank.measureCommand(['ledger', 'get', bank.inputs.pick(bank.accounts).id], /\d/)), units: 1 };
    },
  },
  {
    name: 'a proved list',
    via: 'SDK',
    size,
    unit: 'key',
    figure: 'time',
    async measure(bank, accounts) {
      const ledger = await bank.ledger();
      let units = 0;
      const cost = await bank.measure(async () => {
        for await (const { entries } of ledger.pages()) units += entries.length;
      });
      ok(units > accounts, 'the list lacks accounts');
      return { ...cost, units };
    },
  },
  idleCost('idle, with a ledger', size),
];

export const ledger: Group<Bank> = {
  factor: 10,
  features,
  async start(options, scale) {
    const args = ['--app', modulePath('apps/examples/accounts/ledger.ts')];
    const bank = new Bank(await startCluster(options, { args }), options);
    await bank.openAccounts(ACCOUNTS * scale).catch(async (error: unknown) => {
      await bank.stop();
      throw error;
    });
    return bank;
  },
};
