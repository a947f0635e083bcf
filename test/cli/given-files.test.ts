// Commands use the files that they were given as those are meant: a folder's epochs, and a saved payment. They leave no
// draft behind, and expose no chain that was founded for one machine.
// Suite: long.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { unwrapOrThrow } from '../../cli/shared/errors.ts';
import { createParty, signPartyFile } from '../../cli/shared/party-files.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { loadGenesis } from '../../daemon/config.ts';
import { ReceiptMaker } from '../../daemon/gateway/receipt-maker.ts';
import { transactionReceipts } from '../../daemon/http/committed.ts';
import { modulePath, moduleUrl } from '../../daemon/process/project-files.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { UserKey } from '../../keys/user-key.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { ChainFileWriter } from '../support/chain-file-writer.ts';
import { EpochWorld, replicaKey } from '../support/core/epoch-world.ts';
import { npmRunSim, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const at = (path: string) => join(cwd, path);
const run = (line: string, ...more: string[]) => synod([...line.split(' '), ...more], { cwd });

/** Saves the receipt of the first transaction in the last block of a history that is in epoch 0. */
function saveReceipt(name: string, { genesis, blocks }: EpochWorld): void {
  const delivered = new ReceiptMaker(native.sha256, { ...blocks.at(-1)!, links: [] }).receiptAt(0)!;
  const epochs = new EpochChain({ genesis, crypto: native });
  writeFileSync(at(name), JSON.stringify(transactionReceipts(delivered, { first: 0, count: 1 }, epochs)[0]));
}

// The folder of a node that knows that epoch 0 has ended at block 2, and that one of its keys is retired.
const real = new EpochWorld().idle(1);
real.end({
  changes: [{ change: 'replace-replica-key', name: 'b', publicKey: replicaKey('b2').publicKey }],
  by: ['a', 'b', 'c'],
  joins: { b2: 0 },
});
mkdirSync(at('node/data'), { recursive: true });
writeFileSync(at('node/genesis.json'), real.document);
writeFileSync(at('node/data/epochs'), encodeEpochsFile(real.genesis.chainId, real.links));
const listen = { host: '127.0.0.1', port: 9 };
const config = { genesis: 'genesis.json', member: 'c', key: 'k', dataDir: 'data', listen, http: null, peers: {} };
writeFileSync(at('node/config.json'), JSON.stringify(config));

t.test("[EPO-11] a replay refuses blocks that the folder's epochs disprove", async (t) => {
  const forged = new EpochWorld().idle(4);
  const file = await ChainFileWriter.create(at('forged.chain'), forged.genesis);
  for (const { block, certificate } of forged.blocks) await file.appendBlock({ ...block, certificate });
  await file.commit();

  const check = await run('app check --replay forged.chain --network node', modulePath('test/support/counter-app.ts'));
  t.match(check, { code: 3, stdout: /^$/, stderr: /Export the chain again/ });
});

t.test('[REC-21] a recovery counts the end of an epoch that only the folder knows', async (t) => {
  saveReceipt('old.receipt', new EpochWorld().idle(1));
  t.match(await run('recover draft old.receipt --network node --plan'), { stdout: /^LOST: block 2, .*of epoch 1/m });
});

t.test('verify takes the file of a saved payment for that payment, and not for its hex digits', async (t) => {
  const payment = new UserKey(SecretKey.generate()).sign(real.genesis.chainId, { pay: 5 }, { id: 'rent' });
  const saved = Buffer.from(`${toHex(payment)}\n`);
  writeFileSync(at('saved'), saved);
  writeFileSync(at('windows'), `\uFEFF${toHex(payment).toUpperCase()}\r\n`, 'utf16le');
  for (const [name, transaction] of Object.entries({ paid: payment, digits: saved })) {
    const world = new EpochWorld();
    world.decide(world.bundle(transaction));
    saveReceipt(name, world);
  }

  const verify = (receipt: string, file: string) =>
    run(`verify ${receipt} --network node/genesis.json --transaction ${file}`);
  for (const file of ['saved', 'windows']) t.match(await verify('paid', file), { code: 0 }, file);
  t.match(await verify('digits', 'saved'), { code: 3, stderr: /transaction-other/ });
});

t.test('a signal that ends a command removes the draft of its output', async (t) => {
  mkdirSync(at('out'));
  const script = `
    const { planOutput, PRIVATE } = await import(${JSON.stringify(moduleUrl('cli/shared/output-files.ts'))});
    async function* stall() { yield Buffer.from('half'); console.log(); await new Promise((done) => setTimeout(done, 60_000)); }
    await planOutput('--out', 'out/chain').write(stall(), PRIVATE);`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], { cwd });
  await once(child.stdout, 'data');
  t.match(readdirSync(at('out')), [/\.partial$/]);

  child.kill('SIGTERM');
  t.strictSame(await once(child, 'exit'), [null, 'SIGTERM']);
  t.strictSame(readdirSync(at('out')), []);
});

t.test('a party needs --open to expose a chain without issuers that was founded on loopback', async (t) => {
  for (const [index, name] of ['p', 'q', 'r'].entries()) {
    const operator = SecretKey.generate();
    const party = { name, address: `ws://127.0.0.1:${7000 + index}` };
    await signPartyFile(await createParty(at(name), party, operator.publicKey, null), operator);
  }
  await run('genesis assemble p/party.json q/party.json r/party.json --name n --protocol raft --out g.json');
  const { chainId } = unwrapOrThrow(loadGenesis(native, at('g.json'))).genesis;
  const accept = `genesis accept g.json --party p --chain ${toHex(chainId)}`;

  for (const option of ['--listen 0.0.0.0:7000', '--set http.host=0.0.0.0'])
    t.match(await run(`${accept} ${option}`), { code: 2, stderr: /no issuer.*--open/s }, option);
  t.notOk(existsSync(at('p/config.json')));
  for (const option of ['--metrics 0.0.0.0:9100', '--listen 0.0.0.0:7000 --open'])
    t.match(await run(`${accept} ${option}`), { code: 0 }, option);
});

t.test('a key file with bad JSON gets its line and column, and is not quoted', async (t) => {
  writeFileSync(at('edited.key'), '{\n  "unencrypted": secret\n}', { mode: 0o600 });
  const { stderr } = await run('keys show edited.key');
  t.match(stderr, /line 2, column 18.*key-file-invalid/);
  t.notMatch(stderr, 'secret');
});

t.test("the simulator reads an attack's script as the commands read a file", async (t) => {
  writeFileSync(at('attack'), '\uFEFF{\r\n  "lies": [],\r\n}', 'utf16le');
  t.match(await npmRunSim(['--attack', at('attack')]), { code: 2, stderr: /not JSON: .* line 3, column 1/ });
});
