// Each party is the issuer for its own users, and one of the parties turns hostile.
// Suite: wide.

import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { openKeyFile, resolvePublicKey } from '../../../cli/shared/key-files.ts';
import { findNetwork, readNodeConfig } from '../../../cli/shared/network.ts';
import { connect } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { readOwnToken } from '../../../daemon/access/local-credentials.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { SecretKey, signBytes } from '../../../keys/keypair.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import { encodeFrame } from '../../../protocol/wire/codec.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const MEMBERS = ['node-0', 'node-1', 'node-2', 'node-3'];
const OPERATORS = MEMBERS.slice(0, 3).map((name) => `net/operators/${name}.key`);
const FLOOD = { grantsPerRound: 64, pauseMs: 20, unsentBytesMax: 256 << 10 };

/** The commands and the ledger of the party at node-0. The hostile party runs node-3. */
async function openConsortium(t: Test, protocol: 'pbft' | 'raft') {
  const net = new EpochNet(t, testdir(t));
  for (const file of ['ours.key', 'theirs.key']) await net.generateKey(file);
  await net.init({ protocol, replicas: 4, issuer: ['ours.key', 'theirs.key'], parameters: { viewTimeoutMs: 5_000 } });
  const { token, clientKey } = await new TokenStore(join(net.dir, 'net/node-0/data')).create('ledger', ['submit']);
  for (const name of MEMBERS) net.start(name);

  const say = async (line: string, network = 'net/node-0') => {
    const { stdout, stderr } = await net.ok(...line.split(' '), '--network', network);
    return stdout + stderr;
  };
  const ledgerGets = (status: number) =>
    eventually(`the ledger gets ${status}`, async () => {
      const headers = { 'content-type': 'application/octet-stream', authorization: `Bearer ${token}` };
      const answer = await fetch(`${net.api('node-0')}/v1/transactions`, { method: 'POST', headers, body: 'x' });
      return answer.status === status;
    });
  const decide = async (file: string) => {
    await net.sign(file, OPERATORS);
    return say(`change submit ${file} --timeout 200s`);
  };

  await eventually('node-0 is ready', async () => (await fetch(`${net.api('node-0')}/readyz`).catch(() => null))?.ok);
  await say(`grant add ${clientKey} --name node-0-ledger --key ours.key --timeout 200s`);
  const [ours, theirs] = ['ours.key', 'theirs.key'].map((file) => toHex(resolvePublicKey(join(net.dir, file))));
  return { net, clientKey, ours, theirs, say, ledgerGets, decide };
}

/**
 * Sends grants of the hostile issuer to all members, as fast as they read. Each grant opens a session under a new key,
 * so it is urgent, and no quota of a client applies.
 */
async function startFlood(t: Test, { dir }: EpochNet) {
  const { genesis, replicas } = findNetwork({ network: join(dir, 'net') });
  const issuer = await openKeyFile(join(dir, 'theirs.key'), undefined);
  const client = await connect({ genesis, replicas, key: issuer, options: { connectTimeoutMs: 200_000 } });
  const grant = { issuer: issuer.publicKey, client: SecretKey.generate().publicKey, share: 100, end: NO_END };
  const firstSerial = Date.now();
  let serial = firstSerial;
  let isOver = false;

  const flooding = (async () => {
    for (; !isOver; await pause(FLOOD.pauseMs)) {
      const open = client.nodes.filter(({ open, unsentBytes }) => open && unsentBytes < FLOOD.unsentBytesMax);
      for (let i = 0; i < FLOOD.grantsPerRound && open.length > 0; i++) {
        const change = { ...grant, epoch: client.epochs.last.epoch, serial: ++serial };
        const transaction = encodeGrant(genesis.chainId, change, (bytes) => signBytes(issuer, bytes));
        const validUntil = client.head().height + 1_000;
        const bundle = new SimClient(genesis, `flood-${serial}`).bundle([transaction], { validUntil });
        const frame = encodeFrame({ kind: 'submit', ...bundle, sender: bundle.client });
        for (const node of open) node.sendFrame(frame);
      }
    }
  })();
  const stop = async () => {
    isOver = true;
    await flooding;
    await client.close();
  };
  t.teardown(stop);
  return { firstSerial, stop };
}

t.test("[GRANT-4] no issuer revokes another's user, and a revocation says what remains", { timeout: 0 }, async (t) => {
  const { net, clientKey, ours, theirs, say, ledgerGets, decide } = await openConsortium(t, 'pbft');
  const revoke = (issuer: string) => `grant revoke ${clientKey} --key ${issuer}.key --timeout 200s`;
  const attempt = (line: string, network = 'net/node-0') => net.synod(...line.split(' '), '--network', network);
  const grant = (issuer: string) => `grant add ${clientKey} --key ${issuer}.key --timeout 200s`;

  step(t, "the other party's revocation does not stop our ledger");
  t.match(await attempt(revoke('theirs'), 'net/node-3'), {
    code: 1,
    stdout: `can still write, because the issuer ${ours} has granted it`,
    stderr: '[grant-unknown]',
  });
  t.match(await attempt(revoke('theirs'), 'net/genesis.json'), {
    code: 3,
    stdout: /can still write if another issuer.*synod grant list/,
  });
  await ledgerGets(200);

  step(t, 'our own revocation stops it, and warns of nothing');
  t.notMatch(await say(revoke('ours')), 'warning');
  await ledgerGets(403);

  step(t, "a member's key needs no grant");
  t.match(await attempt('grant revoke net/node-3/replica.key --key ours.key'), {
    code: 1,
    stdout: /replica key of node-3.*suspend node-3/,
  });

  step(t, 'the other party keeps our revoked key alive, until the printed change removes its issuer');
  for (const issuer of ['ours', 'theirs']) await say(grant(issuer));
  await say(`${revoke('ours')} --out revoke.json`, 'net/genesis.json');
  const [, remedy = ''] = /`synod (change .*)`/.exec(await say('grant submit revoke.json')) ?? [];
  await ledgerGets(200);
  t.match(await say(remedy), `the issuer ${theirs} (grants: ${clientKey}) leaves`);
  await decide('issuers.json');
  await ledgerGets(403);

  step(t, 'no edit of the list opens the chain, and a removed issuer can return');
  const refusal = async (options: string) =>
    (await net.synod(...`change param issuers ${options} --plan --network net/node-0`.split(' '))).stderr;
  t.match(await refusal(`--remove ${ours}`), 'no issuer would remain');
  t.match(await refusal(`--remove ${theirs}`), 'is not an issuer in epoch 1');
  t.match(await refusal(`--add ${ours}`), 'is already an issuer');
  t.match(await refusal(`none --add ${theirs}`), 'give either');
  t.match(await say('change member suspend node-3 --out alone.json'), 'synod change param issuers NEW-ISSUER-KEY');
  await say('change param issuers --add theirs.key --out back.json');
  await decide('back.json');
  await say(grant('theirs'));
  await ledgerGets(200);
});

for (const [protocol, verb] of [
  ['pbft', 'suspend'],
  ['raft', 'remove'],
] as const)
  t.test(`${protocol}: after a ${verb}, an issuer is removed during its flood of grants`, { timeout: 0 }, async (t) => {
    const { net, ours, theirs, say, ledgerGets, decide } = await openConsortium(t, protocol);
    const headers = { authorization: `Bearer ${readOwnToken(readNodeConfig(join(net.dir, 'net/node-0')))}` };
    const hostileSerial = async (): Promise<number | undefined> => {
      const { issuers } = JSON.parse(await (await fetch(`${net.api('node-0')}/v1/grants`, { headers })).text());
      return issuers?.find(({ issuer }: { issuer: string }) => issuer === theirs)?.serial;
    };

    step(t, 'the plan lists the issuers, each with the change that removes it');
    const draft = `change member ${verb} node-3${verb === 'remove' ? ' --keep-issuer' : ''}`;
    const { stdout: plan } = await net.synod(...`${draft} --plan --network net/node-0`.split(' '));
    t.match(plan, `the issuer ${ours} (grants: node-0-ledger)`);
    const [, removal = ''] = new RegExp(`the issuer ${theirs} \\(no grants\\)\n +synod (.*)`).exec(plan) ?? [];
    await say(`${draft} --out member.json`);
    await decide('member.json');

    step(t, 'the party can still grant, and floods the members with grants');
    const flood = await startFlood(t, net);
    const floodPasses = (serial: number) =>
      eventually('the flood is ordered', async () => ((await hostileSerial()) ?? 0) > serial);
    await floodPasses(flood.firstSerial + 1_000);
    await say(removal);

    step(t, 'the flood goes on, and the change is ordered');
    await floodPasses((await hostileSerial())!);
    t.match(await decide('issuers.json'), /epoch 2 began/);

    step(t, 'its grants have ended, and our ledger is served');
    await flood.stop();
    await ledgerGets(200);
    t.notMatch(await say('grant list'), theirs);
  });
