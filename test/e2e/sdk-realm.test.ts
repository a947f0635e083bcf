// Uses the SDK on a real network from a process whose global Uint8Array is not Node's, as under Vitest with jsdom.
// A Buffer, and the result of a TextEncoder, are then not instances of that class.

import t from 'tap';
import { startNetwork } from '../../cli/dev/testing.ts';
import { modulePath, moduleUrl } from '../../daemon/process/project-files.ts';
import { Program } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const PROGRAM = `
import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
Object.assign(globalThis, runInNewContext('({ Uint8Array, ArrayBuffer, DataView })'));
const sdk = await import('${moduleUrl('client/index.ts')}');
const { FileStorage } = await import('${moduleUrl('client/submit/outbox-file.ts')}');
const { genesisFile, clientKeyFile, members } = JSON.parse(process.argv[1]);
const genesis = readFileSync(genesisFile);

const client = await sdk.connect({ genesis, replicas: members, key: readFileSync(clientKeyFile) });
const receipt = await client.submit(new TextEncoder().encode('a'));
console.log((await sdk.verifyProof(Buffer.from(JSON.stringify(receipt)), genesis)).kind);
const { height } = await new sdk.Outbox(client, new FileStorage('outbox')).submit('id', Buffer.from('b'));
for await (const { data } of client.deliver({ after: 'start', to: height })) console.log(String.fromCharCode(...data));
await client.close();

const bank = new sdk.UserKey(Buffer.alloc(32, 1));
const ledger = new sdk.LedgerClient({ genesis, url: members[0].httpUrl });
const signed = Buffer.from(bank.sign(ledger.chainId, { to: '2'.repeat(64), amount: 5 }, { id: '1' }));
const submitting = ledger.submit(signed);
signed.fill(0);
const { proof, bytes } = await submitting;
console.log(sdk.verifyFateProof(proof, genesis, bytes).status);
console.log((await new sdk.LedgerClient({ genesis, url: members[1].url }).value('2'.repeat(64))).value);
`;

t.test('[EXACT-2] a client, an outbox and a ledger work in another realm', async (t) => {
  const network = await startNetwork({ app: modulePath('apps/examples/accounts/ledger.ts') });
  t.teardown(network.stop);

  const args = ['--input-type=module', '-e', PROGRAM, JSON.stringify({ ...network, genesis: null })];
  const { stdout, stderr } = await new Program(args, { executable: process.execPath, cwd: testdir(t) }).ended;
  t.equal(stdout, 'receipt\na\nb\napplied\n5\n', stderr);
});
