// The commands for grants and changes succeed only if their effect holds. Each effect is observed through a client.

import { join } from 'node:path';
import t from 'tap';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { eventually } from '../../support/eventually.ts';
import { PartyNet } from '../../support/hosts/party-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const MEMBERS = ['node-0', 'node-1', 'node-2'];
const OFFLINE = 'net/genesis.json';

const net = new PartyNet(t, testdir(t));
for (const name of ['ours', 'theirs', 'shop', 'audit', 'unused']) await net.generateKey(`${name}.key`);
await net.init({ protocol: 'raft', issuer: ['ours.key', 'theirs.key'] });
const { token, clientKey } = await new TokenStore(join(net.dir, 'net/node-0/data')).create('ledger', ['read']);
for (const name of MEMBERS) net.start(name);
await net.inEpoch(0, MEMBERS);

const run = (line: string, network = 'net/node-0') => net.synod(...line.split(' '), '--network', network);
const grant = (line: string, network?: string) => run(`grant ${line} --timeout 180`, network);
const ours = (line: string, network?: string) => grant(`${line} --key ours.key`, network);
const canWrite = async (name: string) => (await run(`submit x --key ${name}.key --timeout 180s`)).code === 0;
const entryOf = async (name: string) => {
  const { grants } = JSON.parse((await grant('list --json')).stdout).issuers[0];
  return grants.find(({ client }: { client: string }) => client === net.publicKeyOf(`${name}.key`));
};

t.test('[GRANT-12] a second grant drops neither the end nor the name', { timeout: 0 }, async (t) => {
  t.match(await ours('add shop.key --name shop --until 2999-01-01'), { code: 0 });
  t.ok(await canWrite('shop'));
  const first = await entryOf('shop');

  const loses = { code: 2, stderr: /its end, 2999.*its name, shop \[grant-loses\]/ };
  const refusal = await ours('add audit.key shop.key --share 20');
  t.match(refusal, loses);
  t.equal(await entryOf('audit'), undefined, 'nor is the first client submitted');
  t.match(await ours('add shop.key', 'net'), loses, 'in the folder of `synod init`');
  t.match(await ours('add shop.key --out seen.json'), loses);
  t.match(await ours('add shop.key --drop-end'), { code: 2, stderr: /would lose its name/ });
  t.match(await ours('add shop.key --name a shop.key --name b'), { code: 2, stderr: /is given twice/ });
  t.same(await entryOf('shop'), first);

  const [, keeping] = /sign it with (.*)\.\n/.exec(refusal.stderr) ?? [];
  t.match(await ours(`add shop.key --share 20 ${keeping}`), { code: 0 });
  t.same(await entryOf('shop'), { ...first, share: 20 });

  t.match(await ours('add shop.key --out bare.json', OFFLINE), { code: 0 });
  t.match(await grant('submit bare.json'), loses);
  t.match(await grant('submit bare.json --drop-end --drop-name'), { code: 0 });
  t.match(await entryOf('shop'), { end: null, name: /^$/ });
  t.match(await grant('submit bare.json'), { code: 0, stdout: /^already decided/ });
});

t.test('[GRANT-12] a grant that has ended does not come back without an end', { timeout: 0 }, async (t) => {
  const endsSoon = () => ours(`add audit.key --until ${new Date(Date.now() + 5_000).toISOString()}`);
  await eventually('a short grant is decided in time', async () => (await endsSoon()).code === 0);
  const { end } = await entryOf('audit');
  await eventually('the grant has ended', () => Date.now() > end);
  t.match(await ours('add audit.key'), { code: 2, stderr: /--until DATE/ });
  t.match(await ours('revoke audit.key'), { code: 0 });
});

t.test('[GRANT-12] a revocation succeeds only if it ends a grant', { timeout: 0 }, async (t) => {
  await ours(`add audit.key ${clientKey}`);
  const unknown = { code: 1, stderr: `had no grant of ${net.publicKeyOf('unused.key')},` };
  t.match(await ours('revoke unused.key audit.key'), { ...unknown, stdout: /^decided.*\ndecided/ });
  t.notOk(await canWrite('audit'), 'the mistake has not stopped the second revocation');

  t.match(await ours(`revoke ${clientKey}`, 'net'), { code: 0, stderr: /ends no token.*synod node token revoke/ });
  const answer = await fetch(`${net.api('node-0')}/v1/grants`, { headers: { authorization: `Bearer ${token}` } });
  t.equal(answer.status, 200);

  await ours('add audit.key');
  t.match(await ours('revoke audit.key', OFFLINE), { code: 3, stderr: '[grant-unconfirmed]' });
  t.notOk(await canWrite('audit'), 'a revocation is submitted although no list is seen');

  await grant('add shop.key --key theirs.key');
  t.match(await ours('revoke shop.key'), {
    code: 0,
    stdout: `the issuer ${net.publicKeyOf('theirs.key')} has granted`,
  });
  t.match(await grant('revoke shop.key --key theirs.key'), { code: 0, stdout: /^decided.*\n$/ });
  t.notOk(await canWrite('shop'));
});

t.test('[GRANT-12] only the same file counts as decided, and only while it holds', { timeout: 0 }, async (t) => {
  await ours('add shop.key');
  const serial = Date.now();
  for (const name of ['shop', 'unused'])
    await ours(`revoke ${name}.key --serial ${serial} --out ${name}.json`, OFFLINE);
  t.match(await grant('submit shop.json'), { code: 0, stdout: /^decided/ });
  const refused = { code: 1, stderr: '[grant-refused]' };
  t.match(await grant('submit unused.json'), refused, 'another file with that serial');

  await ours('add audit.key');
  t.match(await grant('submit shop.json'), { code: 0, stdout: /^already decided/ });
  await ours('add shop.key');
  t.match(await grant('submit shop.json'), refused, 'the key has a grant again');
  t.ok(await canWrite('shop'));
});

t.test('a change that a later one has undone does not succeed again', { timeout: 0 }, async (t) => {
  const submit = (file: string) => run(`change submit ${file} --timeout 180s`);
  const decide = async (line: string, file: string, epoch: number) => {
    await run(`change ${line} --out ${file}`);
    await net.sign(file, ['net/operators/node-0.key', 'net/operators/node-1.key']);
    t.match(await submit(file), { code: 0 }, line);
    await net.inEpoch(epoch, MEMBERS);
  };

  await decide('member suspend node-2', 'suspend.json', 1);
  t.notOk(await canWrite('net/node-2/replica'));
  t.match(await ours('add net/node-2/replica.key'), { code: 2, stderr: /no grant lifts that member's suspension/ });
  await decide('param set window=4', 'window.json', 2);
  t.match(await submit('suspend.json'), { code: 0, stdout: /^epoch 1 began/ });

  await decide('member resume node-2', 'resume.json', 3);
  t.ok(await canWrite('net/node-2/replica'));
  t.match(await submit('suspend.json'), {
    code: 1,
    stderr: /"node-2 is suspended" no longer holds.*\[control-undone\]/,
  });
});
