// `synod change party` takes a firm's issuer from its party file, and never removes that of another firm by mistake.
// Suite: wide.

import { cpSync, existsSync } from 'node:fs';
import t, { type Test } from 'tap';
import { readControlFile } from '../../cli/shared/control-file.ts';
import { createParty, signPartyFile } from '../../cli/shared/party-files.ts';
import { toHex } from '../../crypto/bytes.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { PartyNet } from '../support/hosts/party-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

/** Writes the genesis document of these firms. Each comes with the firm whose issuer its party file names. */
async function found(t: Test, firms: Readonly<Record<string, string | null>>) {
  const net = new PartyNet(t, testdir(t));
  for (const [name, issuerFrom] of Object.entries(firms)) await net.createFirm(name, issuerFrom);
  await net.createFirm('new');
  const run = (line: string, network = 'net/genesis.json') => net.synod(...line.split(' '), '--network', network);

  /** Returns the drafted changes: a member's name, or the firms of the next issuers. */
  const draft = async (line: string, network = 'net/genesis.json') => {
    await net.ok('change', ...line.split(' '), '--network', network, '--out', 'change.json', '--overwrite');
    const firmOf = (key: Uint8Array) =>
      [...Object.keys(firms), 'new'].find((name) => net.issuerOf(name) === toHex(key));
    return readControlFile(net.at('change.json')).body.changes.map((change) =>
      change.change === 'set-issuers'
        ? change.issuers.map(firmOf)
        : `${change.change} ${'name' in change && change.name}`,
    );
  };
  return { net, run, draft };
}

t.test('[FND-11] each firm has its own issuer', async (t) => {
  const { net, run, draft } = await found(t, { a: 'a', b: 'b', c: 'c', d: 'd' });
  await net.assemble(['a', 'b', 'c', 'd']);
  t.same(await draft('party add new.json'), ['add-member new', ['a', 'b', 'c', 'd', 'new']]);
  t.same(await draft('party replace b new.json'), ['remove-member b', 'add-member new', ['a', 'c', 'd', 'new']]);
  const { stdout: plan } = await run('change show change.json');
  for (const [name, effect] of Object.entries({ a: 'stays', b: 'leaves', new: 'joins' }))
    t.match(plan, `the issuer ${net.issuerOf(name)} of ${name} ${effect}`);
  t.notMatch(plan, 'remove its issuer next');

  t.match(await run('change party remove b --plan'), { code: 3, stdout: /control-member-count/ });
  t.match(await run('change party replace z new.json --plan'), { code: 3, stdout: /control-name-unknown/ });
  t.match(await run('change party add net/new/party.json --plan'), { stderr: /has not signed it \[party-invalid\]/ });

  const refusal = { code: 2, stderr: /issuer \w+ of c, which stays a member \[issuer-of-other-party\]/ };
  const mistake = `party replace b new.json --issuer ${net.issuerOf('c')}`;
  t.match(await run(`change ${mistake} --out mistake.json`), refusal);
  t.notOk(existsSync(net.at('mistake.json')));
  t.match(await run(`change param issuers --remove ${net.issuerOf('c')} --plan`), refusal);
  t.same(await draft(`param issuers --remove ${net.issuerOf('c')} --issuer-of c`), [['a', 'b', 'd']]);

  // The author has no party files, and the signer has.
  cpSync(net.at('net/genesis.json'), net.at('bare.json'));
  t.match(await run('change party replace b new.json --plan', 'bare.json'), { stderr: /which issuer belongs to b/ });
  t.same((await draft('party replace b.json new.json', 'bare.json'))[2], ['a', 'c', 'd', 'new']);
  await draft(`party replace a new.json --issuer ${net.issuerOf('c')}`, 'bare.json');
  t.match(await run('change sign change.json --key b-operator.key'), refusal);
  t.same(readControlFile(net.at('change.json')).signatures, []);
  t.match(await run('change sign change.json --key b-operator.key --issuer-of c'), { code: 0 });
});

t.test('[FND-11] a shared issuer stays, and an unmatched one is never guessed', async (t) => {
  const { net, run, draft } = await found(t, { a: 'a', b: 'a', c: 'c', d: null, e: null });
  await net.assemble(['a', 'b', 'c', 'd', 'e'], '--issuer', net.issuerOf('d'));
  t.same(await draft('party remove b'), ['remove-member b']);
  t.match((await run('change show change.json')).stdout, `the issuer ${net.issuerOf('a')} of a and b stays`);
  t.same(await draft('party remove c'), ['remove-member c', ['a', 'd']]);
  t.match(await run('change party remove d --plan'), { code: 2, stderr: /which issuer belongs to d/ });
  t.same(await draft('party remove d --issuer d-issuer.key'), ['remove-member d', ['a', 'c']]);
  t.same(await draft('party remove e --issuer none'), ['remove-member e']);
});

t.test('[FND-11] `change member` leaves no issuer with a firm or a key that leaves', async (t) => {
  const { net, run, draft } = await found(t, { a: 'a', b: 'a', c: 'c', d: null, e: null });
  await net.assemble(['a', 'b', 'c', 'd', 'e'], '--issuer', 'd-operator.key');
  const refusal = (name: string) => ({ code: 2, stderr: new RegExp(`issuer-left-behind.*party remove ${name} `, 's') });
  t.match(await run('change member remove c --out left.json'), refusal('c'));
  t.notOk(existsSync(net.at('left.json')));
  t.same(await draft('member remove c --keep-issuer'), ['remove-member c']);
  t.match(await run('change sign change.json --key a-operator.key'), {
    code: 0,
    stderr: /beware: the issuer \w+ of c stays/,
  });
  t.same(await draft('member remove b'), ['remove-member b'], 'a shared issuer');
  t.match(await run('change member remove e --plan'), refusal('e'), 'an unmatched issuer');
  cpSync(net.at('net/genesis.json'), net.at('bare.json'));
  t.match(await run('change member remove c --plan', 'bare.json'), refusal('c'), 'without party files');

  // The operator key of d is an issuer.
  t.match(await run('change member remove d --plan'), refusal('d'));
  t.same(await draft('party remove d'), ['remove-member d', ['a', 'c']]);
  const rekey = 'member operator d --key new-operator.key';
  t.match(await run(`change ${rekey} --plan`), { code: 2, stderr: /would stay an issuer/ });
  t.same(await draft(`${rekey} --keep-issuer`), ['replace-operator-key d']);

  const common = await found(t, { a: null, b: null, c: null, d: null, e: null });
  await common.net.assemble(['a', 'b', 'c', 'd', 'e'], '--issuer', 'new-issuer.key');
  t.same(await common.draft('member remove e'), ['remove-member e'], 'one common issuer');
});

t.test('a change of the firms neither closes nor opens a chain', async (t) => {
  const open = await found(t, { a: null, b: null, c: null, d: null });
  await open.net.assemble(['a', 'b', 'c', 'd'], '--open');
  t.same(await open.draft('party replace a new.json'), ['remove-member a', 'add-member new']);

  const closed = await found(t, { a: 'a', b: null, c: null, d: null, e: null });
  await closed.net.assemble(['a', 'b', 'c', 'd', 'e']);
  t.match(await closed.run('change party remove a --plan'), { code: 2, stderr: /no issuer would remain/ });
});

t.test("[FND-11] a leaver's file cannot name another member", async (t) => {
  const { net, run } = await found(t, { a: 'a', b: 'b', c: 'c', d: 'd' });
  await net.assemble(['a', 'b', 'c', 'd']);
  const operator = SecretKey.generate();
  const party = { name: 'c', address: 'ws://127.0.0.1:1' };
  cpSync(await createParty(net.at('impostor'), party, operator.publicKey, null), net.at('b.json'));
  await signPartyFile(net.at('b.json'), operator);

  t.match(await run('change party replace b.json new.json --out change.json'), {
    code: 2,
    stderr: /b.json does not have the keys of the member c/,
  });
  t.notOk(existsSync(net.at('change.json')));
});
