// The rows of the part `features` that submit transactions. Each submission must come back with its receipts.

import { equal } from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import type { Feature, Sample } from './feature.ts';
import { runTogether, type Site } from './site.ts';

export const TRANSACTION_BYTES = 200;
const BATCHES = 10;
const CROWD_TRANSACTIONS = 1_000;

/** Submits the transactions in one request, and returns the position of the last. */
export async function postTransactions(site: Site, transactions: readonly Buffer[]): Promise<string> {
  const asJson = () => JSON.stringify({ encoding: 'hex', transactions: transactions.map((tx) => tx.toString('hex')) });
  const body = transactions.length === 1 ? transactions[0]! : asJson();
  type Answer = { position: string; proof: { receipts: { transaction: string }[] } };
  const { position, proof } = await site.fetchJson<Answer>('/v1/transactions', { body });

  equal(proof.receipts.length, transactions.length);
  equal(proof.receipts.at(-1)?.transaction, transactions.at(-1)?.toString('base64'));
  return position;
}

export const postOne = (site: Site, bytes = TRANSACTION_BYTES): Promise<string> =>
  postTransactions(site, [site.inputs.transaction(bytes)]);

export const makeBatch = ({ inputs }: Site, count: number): Buffer[] =>
  Array.from({ length: count }, () => inputs.transaction(TRANSACTION_BYTES));

/** Measures users who each have one transaction in flight, until they have submitted a fixed number together. */
export async function measureCrowd(site: Site, users: number, submit: () => Promise<unknown>): Promise<Sample> {
  let remaining = CROWD_TRANSACTIONS;
  const user = async () => {
    while (remaining-- > 0) await submit();
  };
  return { ...(await site.measure(() => runTogether(users, user))), units: CROWD_TRANSACTIONS };
}

async function measureSubmitCommand(site: Site, input: Buffer, options: string[], units: number): Promise<Sample> {
  writeFileSync(site.pathOf('input'), input);
  const cost = await site.measure(async () => {
    const output = await site.runCommand('submit', '--file', 'input', '--json', ...options);
    equal(output.match(/"height":/g)?.length, units);
  });
  return { ...cost, units };
}

function loneSubmissions(name: string, usualBytes: number, calls: number): Feature[] {
  const row = { name, size: [usualBytes, 'bytes'], unit: 'tx' } as const;
  return [
    {
      ...row,
      via: 'HTTP',
      figure: 'wait',
      measure: (site, bytes) => site.measureCalls(calls, () => postOne(site, bytes)),
    },
    {
      ...row,
      via: 'SDK',
      figure: 'wait',
      async measure(site, bytes) {
        const client = await site.connectClient();
        return await site.measureCalls(calls, () => client.submit(site.inputs.transaction(bytes)));
      },
    },
    {
      ...row,
      via: 'command',
      figure: 'time',
      measure: (site, bytes) => measureSubmitCommand(site, site.inputs.transaction(bytes), [], 1),
    },
  ];
}

const batches = { name: 'submit a batch', size: [100, 'tx'], unit: 'tx', figure: 'rate' } as const;
const crowds = { name: 'submit, many users', size: [50, 'users'], unit: 'tx', figure: 'rate' } as const;

async function measureBatches(site: Site, size: number, submit: (batch: Buffer[]) => Promise<unknown>) {
  const pending = Array.from({ length: BATCHES }, () => makeBatch(site, size));
  return { ...(await site.measureCalls(BATCHES, () => submit(pending.pop()!))), units: BATCHES * size };
}

export const submissions: readonly Feature[] = [
  ...loneSubmissions('submit one', TRANSACTION_BYTES, 30),
  ...loneSubmissions('submit a large one', 10_000, 15),
  {
    ...batches,
    via: 'HTTP',
    measure: (site, size) => measureBatches(site, size, (batch) => postTransactions(site, batch)),
  },
  {
    ...batches,
    via: 'SDK',
    async measure(site, size) {
      const client = await site.connectClient();
      const submit = async (batch: Buffer[]) => equal((await client.submitBundle(batch)).transactionCount, size);
      return await measureBatches(site, size, submit);
    },
  },
  {
    name: 'submit --lines',
    via: 'command',
    size: [3_000, 'lines'],
    unit: 'tx',
    figure: 'rate',
    measure(site, count) {
      const lines = makeBatch(site, count).map((transaction) => transaction.toString('hex'));
      return measureSubmitCommand(site, Buffer.from(lines.join('\n')), ['--lines', '--hex'], count);
    },
  },
  { ...crowds, via: 'HTTP', measure: (site, users) => measureCrowd(site, users, () => postOne(site)) },
  {
    ...crowds,
    via: 'SDK',
    async measure(site, users) {
      const client = await site.connectClient();
      return await measureCrowd(site, users, () => client.submit(site.inputs.transaction(TRANSACTION_BYTES)));
    },
  },
];
