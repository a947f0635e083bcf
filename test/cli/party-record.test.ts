// The party files as the record of the issuers: with a faulty assembler or party, over epochs, and through a backup.
// Suite: long.

import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { unwrapOrThrow } from '../../cli/shared/errors.ts';
import { writeKeyFile } from '../../cli/shared/key-files.ts';
import { createParty, readPartyFile, signPartyFile } from '../../cli/shared/party-files.ts';
import { keepPartyFiles, matchIssuers, readKeptPartyFiles } from '../../cli/shared/party-record.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { loadGenesis } from '../../daemon/config.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { signParty } from '../../keys/party.ts';
import { releases, unpack } from '../frozen/releases.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const cwd = testdir(t);
const at = (path: string) => join(cwd, path);
const run = (line: string) => synod(line.split(' '), { cwd });
const read = (file: string) => JSON.parse(readFileSync(at(file), 'utf8'));
const write = (file: string, content: object) => writeFileSync(at(file), JSON.stringify(content));
const load = (file: string) => unwrapOrThrow(loadGenesis(native, at(file))).genesis;
const hex = ({ publicKey }: SecretKey) => toHex(publicKey);
const keptIn = (folder: string) => readKeptPartyFiles(at(`${folder}/genesis.json`)).map(({ party }) => party.name);

async function ok(line: string, folder = cwd): Promise<string> {
  const { code, stdout, stderr } = await synod(line.split(' '), { cwd: folder });
  assert.equal(code, 0, `${line}\n${stderr}`);
  return stdout;
}

async function makeParty(name: string, folder = name, operator = SecretKey.generate(), issuer = SecretKey.generate()) {
  const party = { name, address: `ws://127.0.0.1:${7000 + name.charCodeAt(0)}`, issuer: hex(issuer) };
  cpSync(await createParty(at(folder), party, operator.publicKey, null), at(`${folder}.json`));
  return { operator, issuer, file: await signPartyFile(at(`${folder}.json`), operator, issuer) };
}

const north = await makeParty('north');
const south = await makeParty('south');
const east = await makeParty('east');
const common = hex(SecretKey.generate());
// In crash-fault mode a backup asks no peers.
const ASSEMBLE = 'genesis assemble north.json south.json east.json --name harbour --protocol raft';
await ok(`${ASSEMBLE} --out genesis.json`);
const { chainId, initial } = load('genesis.json');
const CHAIN = `genesis.json --chain ${toHex(chainId)}`;

t.test('[FND-1] nobody can claim, swap or strip an issuer', async (t) => {
  const party = { name: 'thief', address: 'ws://thief:1', issuer: hex(north.issuer) };
  const operator = SecretKey.generate();
  const claim = await createParty(at('thief'), party, operator.publicKey, null);
  const signed = await signPartyFile(claim, operator);
  t.throws(() => readPartyFile(claim), { message: /issuer has not signed/ });
  write('claim.json', { ...signed, signatures: { ...signed.signatures, issuer: north.file.signatures.issuer } });
  t.throws(() => readPartyFile(at('claim.json')), { message: /issuer has not signed/ });

  for (const issuer of [undefined, hex(operator)]) {
    const party = { ...north.file.party, issuer };
    const signatures = { ...north.file.signatures, issuer: issuer && signParty(operator, party) };
    write('edited.json', { ...north.file, party, signatures });
    t.throws(() => readPartyFile(at('edited.json')), { message: /publicKey has not signed/ });
  }
});

t.test('the issuers come from the party files, and only another one needs the telephone', async (t) => {
  const shown = await ok('genesis show genesis.json --party north');
  for (const { issuer, file } of [north, south, east]) t.match(shown, `${hex(issuer)}  of ${file.party.name}\n`);
  t.notMatch(shown, 'unmatched');

  await ok(`${ASSEMBLE} --out mixed.json --issuer ${common} --issuer ${hex(south.issuer)}`);
  t.strictSame(read('mixed.json').issuers, [...read('genesis.json').issuers, common]);
  t.match(await ok('genesis show mixed.json'), new RegExp(`of east\n +${common}  unmatched.*by telephone`, 's'));

  t.match(await run(`${ASSEMBLE} --out open.json --open`), { code: 2, stderr: /open network has no issuers/ });
  t.notOk(existsSync(at('open.json')));
});

t.test('[FND-2] a party refuses a document without its issuer', async (t) => {
  write('swapped.json', { ...read('genesis.json'), issuers: [common, hex(south.issuer), hex(east.issuer)] });
  t.match(await run('genesis show swapped.json --party north'), {
    code: 3,
    stdout: /^$/,
    stderr: /left out the issuer/,
  });
});

t.test('[FND-10] a missing, forged, foreign or outdated file matches no issuer', async (t) => {
  const foreign = await makeParty('south', 'impostor');
  const outdated = await makeParty('south', 'first-attempt', south.operator);
  const forged = { ...south.file, party: { ...south.file.party, issuer: common } };
  const unmatched = [hex(east.issuer), hex(foreign.issuer), hex(outdated.issuer), common];
  write('faulty.json', { ...read('genesis.json'), issuers: [hex(north.issuer), ...unmatched] });
  write('faulty.parties.json', { parties: [north.file, foreign.file, outdated.file, forged, null] });

  const { stdout, stderr } = await run('genesis show faulty.json --party north');
  t.match(stdout, `${hex(north.issuer)}  of north\n`);
  for (const issuer of unmatched) t.match(stdout, `${issuer}  unmatched`);
  t.match(stderr, 'ignored 2 of 5 party files');
});

t.test('[FND-10] a file outlasts a new replica key, but not a new operator key or a removal', async (t) => {
  const { publicKey } = SecretKey.generate();
  const [first, ...others] = initial.members;
  const matchAfter = (members: typeof initial.members) =>
    matchIssuers([initial, { ...initial, members }], [north.file])[0];
  const former = { issuer: hex(north.issuer), parties: [], formerParties: ['north'] };
  t.strictSame(matchAfter([{ ...first!, publicKey }, ...others])?.parties, ['north']);
  t.strictSame(matchAfter([{ ...first!, operatorKey: publicKey }, ...others]), former);
  t.strictSame(matchAfter(others), former);
});

t.test('[FND-10] parties share an issuer that has signed for each', async (t) => {
  await makeParty('west', 'sharer', undefined, north.issuer);
  await ok('genesis assemble north.json south.json sharer.json --name a --protocol raft --out shared.json');
  t.match(await ok('genesis show shared.json'), `${hex(north.issuer)}  of north and west\n`);
});

t.test('a founder, an observer and a later party keep the files, also through a backup', async (t) => {
  await ok(`genesis accept ${CHAIN} --party north`);
  await ok('observe genesis.json watcher --init --unencrypted');
  const operator = SecretKey.generate();
  const issuer = SecretKey.generate();
  const own = `--name west --address ws://127.0.0.1:7003 --operator ${hex(operator)} --issuer ${hex(issuer)}`;
  await ok(`genesis join ${CHAIN} --to west ${own} --unencrypted`);
  for (const folder of ['north', 'watcher', 'west']) t.strictSame(keptIn(folder), ['north', 'south', 'east'], folder);

  await writeKeyFile(at('operator.key'), operator, 'for both');
  await writeKeyFile(at('issuer.key'), issuer, 'for both');
  const sign = 'genesis sign west/party.json --key operator.key --key issuer.key'.split(' ');
  t.match(await synod(sign, { cwd, env: { SYNOD_PASSPHRASE: 'for both' } }), { code: 0, stdout: /^next: send/ });
  t.match(await run('node party add west/party.json impostor.json --network north'), {
    code: 0,
    stdout: `${hex(south.issuer)}  of south\n`,
    stderr: /file of west does not count in epoch 0/,
  });

  await ok('backup north --out backup --without-log');
  await ok('restore backup --to restored --new-key');
  t.strictSame(keptIn('restored'), ['north', 'south', 'east', 'west', 'south']);
});

t.test('a damaged record stops no restore, and its remedy works', async (t) => {
  writeFileSync(at('backup/genesis.parties.json'), '{"parties": [');
  t.match(await run('restore backup --to damaged --new-key'), { code: 0, stderr: /party-record-invalid/ });
  await t.rejects(keepPartyFiles(at('damaged/genesis.json'), [north.file]), { code: 'party-record-invalid' });

  rmSync(at('damaged/genesis.parties.json'));
  t.notMatch(await ok('node party add north/genesis.parties.json --network damaged'), 'unmatched');
});

t.test('a member of an earlier release records its issuer', async (t) => {
  mkdirSync(at('earlier'));
  const folder = join(unpack(releases()[0]!, at('earlier')), 'pbft');
  const inFolder = (line: string) => ok(line, folder);
  t.match(await inFolder('node party list --network net/node-1'), /epoch 2:\n +\w{64} {2}unmatched/);

  await inFolder('node party renew net/node-0 --issuer issuer.key');
  const sign = 'genesis sign net/node-0/party.json --key';
  t.match(await inFolder(`${sign} net/operators/node-0.key`), '--key ISSUER-KEY');
  await inFolder(`${sign} issuer.key --passphrase-file passphrase`);
  t.match(await inFolder('node party add net/node-0/party.json --network net/node-1'), /\w{64} {2}of node-0\n/);

  t.match(await run(`node party renew north --issuer ${common}`), { code: 2, stderr: /has not started/ });
});
