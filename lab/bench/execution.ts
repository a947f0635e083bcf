// The bench's part `execution`: what a signed payment of apps/examples/accounts costs the thread that executes it,
// beside many live ids. It runs one ledger in this process, and needs Linux for the processor time of a single thread.

import { randomBytes, randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import Accounts from '../../apps/examples/accounts/ledger.ts';
import { hashSignerAndId, ID_KEY_PREFIX } from '../../client/ledger/id-bucket.ts';
import { hasValidSignature } from '../../client/ledger/user-transaction.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { UserKey } from '../../keys/user-key.ts';
import { makeDirectory, removeDirectory } from './harness/cluster.ts';
import { table } from './report.ts';

const BLOCK = 1_000;
const chainId = new Uint8Array(32);
const time = Date.UTC(2030, 0);

function threadMicros(work: () => unknown): number {
  const now = () => Number.parseInt(readFileSync('/proc/thread-self/schedstat', 'latin1'), 10) / 1_000;
  const before = now();
  work();
  return now() - before;
}

/** With 10 seconds or more, the ledger has 100,000 accounts and a million ids. */
export function measureExecution(seconds: number): string {
  const scale = Math.min(1, seconds / 10);
  const users = Array.from({ length: Math.ceil(100_000 * scale) }, () => new UserKey(randomBytes(32)));
  const ledger = new Accounts();
  ledger.init = () => {
    for (const { id } of users) ledger.state.set(id, 1e9);
  };
  const directory = makeDirectory();
  let height = 0;
  let ids = 0;
  const execute = (transactions: Bytes[]) =>
    ledger.execute({ height: ++height, hash: chainId, time, version: 1, settings: '{}', transactions, submitters: [] });
  const measure = (signers: number) => {
    const anyone = () => users[randomInt(signers)]!;
    const pay = () => anyone().sign(chainId, { to: anyone().id, amount: 1 }, { id: `order-${ids++}`, expires: time });
    const sample = Array<Bytes>(BLOCK).fill(pay());
    const blocks = Math.ceil(30 * scale);
    let paying = 0;
    let checking = 0;
    for (let left = blocks; left > 0; left--) {
      const block = Array.from({ length: BLOCK }, pay);
      paying += threadMicros(() => {
        if (execute(block).results?.some((each) => each !== 'applied')) throw new Error('bench: a payment has failed');
      });
      checking += threadMicros(() => sample.map((each) => hasValidSignature(each, chainId)));
    }
    const micros = [paying, checking].map((sum) => (sum / blocks / BLOCK).toFixed(0));
    return [`${signers}`, `${ids}`, ...micros, (paying / checking).toFixed(2)];
  };
  try {
    // Only a ledger with a node keeps its outcomes. This one has no timer, so it never calls the node.
    ledger.open({ chainId, name: 'bench', directory, node: Object.create(null) });
    const fresh = measure(10);
    // The ids that only fill the state need no signatures, and are stored fastest in the order of their names.
    const old = Array.from(
      { length: 1e6 * scale },
      (_, id) => `${hashSignerAndId({ signer: 'old', id: `${id}` })} ${id}`,
    ).sort();
    ids += old.length;
    ledger.read = () => ({ signer: 'old', id: old.pop()!.split(' ')[1]!, start: time, expires: time, body: {} });
    while (old.length > 0) execute(Array<Bytes>(Math.min(old.length, 10 * BLOCK)).fill(chainId));
    ledger.read = Accounts.prototype.read;
    const rows = [
      ['signers', 'live ids', 'payment, µs', 'signature, µs', 'ratio'],
      fresh,
      measure(10),
      measure(users.length),
    ];
    const buckets = ledger.state.scan({ prefix: ID_KEY_PREFIX, limit: 1_000 }).join('\n');
    const bytes = buckets.length / buckets.match(/,[0-9a-f]{32} /g)!.length;
    return `${table('The executing thread', rows)}\nAn id takes ${bytes.toFixed(0)} bytes of the state.`;
  } finally {
    removeDirectory(directory);
  }
}
