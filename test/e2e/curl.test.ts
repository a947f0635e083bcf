// Runs the examples of the HTTP and wire references with curl, and compares the answers with the recorded ones.
// With SYNOD_RECORD=1, it first records the answers whose shape has changed (references/examples.ts).
// Suite: wide.

import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t, { type Test } from 'tap';
import { users } from '../../apps/examples/accounts/users.ts';
import { chainIdOf } from '../../client/index.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import {
  ANSWERS_PATH,
  type Answer,
  commandOf,
  type Example,
  layoutOf,
  networks,
  recordedAnswers,
  updateAnswers,
} from '../references/examples.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { synod } from '../support/program.ts';
import { checkJson } from '../support/sockets/openapi.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const names = ['node-0', 'node-1', 'node-2', 'node-3'];
const CHECKPOINT_INTERVAL = 4;
const answers: Record<string, Answer> = {};

async function startNetwork(t: Test, ...options: string[]): Promise<EpochNet> {
  const net = new EpochNet(t, testdir(t));
  // With the long timeout, a busy machine causes no view change.
  const parameters = ['viewTimeoutMs=5000', 'window=2', `checkpointInterval=${CHECKPOINT_INTERVAL}`];
  await net.ok('init', 'net', '--unencrypted', ...parameters.flatMap((each) => ['--param', each]), ...options);
  for (const name of names) net.start(name, ...options);
  await net.inEpoch(0, names);
  // curl reads this file, so the commands can run exactly as the pages show them.
  writeFileSync(join(net.dir, '.curlrc'), 'dump-header = headers\nnoproxy = *\n');
  return net;
}

async function curl(net: EpochNet, command: string): Promise<Answer> {
  const env = { ...process.env, CURL_HOME: net.dir, API: net.api('node-0') };
  const { stdout } = await promisify(execFile)('sh', ['-c', command], { cwd: net.dir, env });
  const headers = readFileSync(join(net.dir, 'headers'), 'utf8');
  return {
    status: Number(headers.split(' ')[1]),
    type: /^content-type: ([^;\r]+)/im.exec(headers)![1]!,
    output: stdout,
  };
}

const isSubmission = (command: string): boolean => command.includes('/v1/transactions');

/** Runs an example until it gets its status. Only an example that submits nothing is repeated. */
async function runExample(net: EpochNet, example: Example, network: readonly Example[]): Promise<void> {
  const command = commandOf(example, network, answers);
  await eventually(command, async () => {
    const answer = await curl(net, command);
    answers[example.title] = answer;
    return answer.status === (example.status ?? 200) || isSubmission(command);
  });
  const { status, output } = answers[example.title]!;
  if (status !== (example.status ?? 200)) throw new Error(`${command}: ${status} ${output}`);
}

/** Returns the parts of an answer that are the same in every run. The schemas check the nested fields. */
function essenceOf({ status, type, output }: Answer) {
  if (output.startsWith('{')) {
    const json = JSON.parse(output);
    return { status, type, fields: Object.keys(json).sort(), code: json.error?.code };
  }
  return { status, type, lines: layoutOf(output) };
}

t.test('the examples run on a network without an application', async (t) => {
  const net = await startNetwork(t);
  const network = networks.withoutApplication;
  for (const example of network.filter(({ page }) => page === undefined)) await runExample(net, example, network);
  // A checkpoint note needs more blocks than the examples have made.
  for (let i = 0; i < CHECKPOINT_INTERVAL; i++) await curl(net, commandOf(network[0]!, network, answers));
  for (const example of network.filter(({ page }) => page === 'wire')) await runExample(net, example, network);
});

t.test('the examples run on a network with a ledger', async (t) => {
  const net = await startNetwork(t, '--app', modulePath('apps/examples/accounts/ledger.ts'));
  const chainId = chainIdOf(readFileSync(join(net.dir, 'net/genesis.json')));
  writeFileSync(
    join(net.dir, 'payment'),
    users.bank.sign(chainId, { to: users.alice.id, amount: 5 }, { id: '0', expires: Date.now() + 1_800_000 }),
  );
  await eventually('the ledger answers', async () => (await curl(net, 'curl "$API/v1/query/state"')).status === 200);
  for (const example of networks.withLedger) await runExample(net, example, networks.withLedger);
  writeFileSync(join(net.dir, 'value.json'), answers["Prove a value of a ledger's state"]!.output);
  await net.ok('verify', 'value.json', '--network', 'net/genesis.json');
});

t.test('the recorded answers look like the real ones', async (t) => {
  if (process.env.SYNOD_RECORD)
    writeFileSync(ANSWERS_PATH, `${JSON.stringify(updateAnswers(recordedAnswers(), answers), null, 2)}\n`);
  const recorded = recordedAnswers();
  t.strictSame(Object.keys(recorded), Object.keys(answers));
  for (const example of Object.values(networks).flat())
    t.strictSame(
      essenceOf(recorded[example.title]!),
      essenceOf(answers[example.title]!),
      `${example.title}: if not, record the answers anew`,
    );
});

t.test('openapi.json describes every field of the recorded answers', async (t) => {
  const recorded = recordedAnswers();
  for (const network of Object.values(networks))
    for (const example of network) {
      const { status, type, output } = recorded[example.title]!;
      if (type !== 'application/json' || example.isVerbatim) continue;
      const command = commandOf(example, network, recorded);
      const path = /\$API([^"]+)/.exec(command)![1]!;
      t.doesNotThrow(() => checkJson(isSubmission(command) ? 'POST' : 'GET', path, status, output), example.title);
    }
});

t.test('a reader can verify the recorded receipt under the recorded genesis document', async (t) => {
  const outputOf = (title: string) => recordedAnswers()[title]!.output;
  const answer = outputOf('Submit a transaction');
  const cwd = testdir(t, {
    'genesis.json': outputOf('Fetch the genesis document'),
    'answer.json': answer,
    sent: 'pay bob 5',
  });
  const verify = (...args: string[]) => synod(['verify', ...args, '--network', 'genesis.json'], { cwd });
  const extract = (...more: string[]) => verify('answer.json', '--extract', ...more);
  for (const other of ['genesis.json', '0'.repeat(64)])
    t.match(await extract('proof', '--transaction', other), { code: 3, stderr: /transaction-other/ });
  t.match(await extract('proof'), { code: 0, stdout: /^proved/, stderr: /Believe only proof/ });
  t.match(await extract('answer.json'), { stderr: /exists/ });
  t.match(await verify('answer.json'), { code: 0, stdout: /^proved.*not checked: "bundle",/s }, 'the answer is kept');
  t.match(await verify('proof', '--transaction', 'sent'), { code: 0 });
  t.equal(outputOf('Compute the chain id'), `${JSON.parse(answer).proof.receipts[0].chainId}  -\n`);
});
