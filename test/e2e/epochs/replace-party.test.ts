// The smallest network replaces a firm with one change, while the users of all firms submit.
// Suite: wide, split.

import { cpSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import { findNetwork } from '../../../cli/shared/network.ts';
import { type Client, connect } from '../../../client/index.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { membersMin, type Protocol, quorumsAmong } from '../../../protocol/base/modes.ts';
import { eventually } from '../../support/eventually.ts';
import { freePort } from '../../support/hosts/epoch-net.ts';
import { PartyNet } from '../../support/hosts/party-net.ts';
import { step } from '../../support/step.ts';
import { casesOf } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const LOAD_PAUSE_MS = 50;
const AT_NORTH = '--network net/north';

/** Submits numbered transactions, one after the other, until `stop` or the first error. */
function startLoad(client: Client, name: string) {
  const acknowledged: string[] = [];
  let isStopped = false;
  const ended = (async () => {
    for (; !isStopped; await pause(LOAD_PAUSE_MS)) {
      const payment = `${name} pays ${acknowledged.length}`;
      await client.submit(Buffer.from(payment));
      acknowledged.push(payment);
    }
  })().catch((error: unknown) => error);

  const goesOn = () => {
    const before = acknowledged.length;
    return eventually(`the user of ${name} is served`, () => acknowledged.length > before + 2);
  };
  const stop = () => {
    isStopped = true;
    return ended;
  };
  return { acknowledged, ended, goesOn, stop };
}

async function replaceFirm(t: Test, protocol: Protocol): Promise<void> {
  const net = new PartyNet(t, testdir(t));
  const say = async (line: string) => {
    const { stdout, stderr } = await net.ok(...line.split(' '));
    return stdout + stderr;
  };
  const grant = (firm: string, client: string) =>
    say(`grant add ${client} --key ${firm}-issuer.key --name ${firm}-user ${AT_NORTH} --timeout 200s`);
  const connectUser = async (firm: string) => {
    const { genesis, epochs, replicas } = findNetwork({ network: net.at('net/north') });
    const key = await openKeyFile(net.at(`${firm}-user.key`), undefined);
    const client = await connect({ genesis, epochs, replicas, key, options: { connectTimeoutMs: 200_000 } });
    t.teardown(() => client.close());
    return client;
  };
  const admitUser = async (firm: string) => {
    await net.generateKey(`${firm}-user.key`);
    await grant(firm, `${firm}-user.key`);
    return connectUser(firm);
  };

  step(t, 'the founders start, and the users of north and west submit');
  // The first member leads, so the leader's own firm leaves.
  const founders = ['west', 'north', 'south', 'delta'].slice(0, membersMin(protocol));
  const staying = founders.slice(1);
  for (const name of founders) await net.createFirm(name);
  await net.assemble(founders, '--protocol', protocol, '--param', 'viewTimeoutMs=5000');
  for (const name of founders) await net.accept(name);
  for (const name of founders) net.start(name);
  await net.inEpoch(0, founders);
  const northUser = await admitUser('north');
  const westUser = await admitUser('west');
  const northLoad = startLoad(northUser, 'north');
  const westLoad = startLoad(westUser, 'west');
  t.teardown(() => void northLoad.stop());
  const westStream = (async () => {
    for await (const _ of westUser.follow({ from: 1 }));
  })().catch((error: unknown) => error);

  step(t, 'east catches up as an observer, and signs its party file');
  await net.generateOfflineKeys('east');
  const keys = `--operator ${net.publicKeyOf('east-operator.key')} --issuer ${net.issuerOf('east')} --unencrypted`;
  const ports = `--address ws://127.0.0.1:${await freePort()} --http 127.0.0.1:${await freePort()}`;
  await say(`genesis join net/genesis.json --chain ${net.chainId()} --to net/east --name east ${ports} ${keys}`);
  const eastLedger = await new TokenStore(net.at('net/east/data')).create('ledger', ['submit']);
  await grant('north', 'net/east/replica.key');
  net.start('east', '--observe');
  cpSync(net.at('net/east/party.json'), net.at('east.json'));
  await say('genesis sign east.json --key east-operator.key --key east-issuer.key');
  await net.isClose('east', 'north');

  step(t, 'one change, and one signature from each needed operator, of whom none is the leaver');
  const plan = await say(`change party replace west east.json --out replace.json ${AT_NORTH}`);
  t.match(plan, `the issuer ${net.issuerOf('west')} of west (grants: west-user) leaves`);
  t.match(plan, `the issuer ${net.issuerOf('east')} of east joins`);
  t.equal(staying.length, quorumsAmong(protocol, founders.length).quorum);
  for (const name of staying) {
    const said = await say(
      `change sign replace.json --key ${name}-operator.key --parties east.json --network net/genesis.json`,
    );
    t.match(said, `the issuer ${net.issuerOf('west')} of west leaves`);
    t.notMatch(said, 'refused');
  }
  await say(`change member promote replace.json --key net/east/replica.key --at ${(await net.status('east'))!.height}`);
  await westLoad.goesOn();
  t.match(
    await say(`change submit replace.json ${AT_NORTH} --timeout 200s`),
    /^epoch 1 began at height \d+: north, .*east$/m,
  );
  await net.inEpoch(1, [...staying, 'east']);
  await northLoad.goesOn();

  step(t, 'the users of west can neither write nor read, on their old connections or on new ones');
  t.match(await westLoad.ended, { code: 'not-granted' });
  t.match(await westStream, { code: 'read-refused' });
  t.match(await net.nodes.get('west')!.ended, { stderr: /not-a-member/ });
  const returned = await connectUser('west');
  await t.rejects(returned.submit(Buffer.from('late')), { code: 'not-granted' });
  await t.rejects(returned.follow({ from: 1 }).next(), { code: 'read-refused' });
  await t.rejects(grant('west', 'west-user.key'), { message: /issuer-unknown/ }, 'nor can west admit them again');

  step(t, 'east admits its ledger, and its vote counts');
  await grant('east', eastLedger.clientKey);
  t.match(await say(`node party list ${AT_NORTH}`), new RegExp(`${net.issuerOf('east')}.*east`));
  await net.stop('south');
  await northLoad.goesOn();
  if (protocol !== 'cheap-paxos') {
    const headers = { 'content-type': 'application/octet-stream', authorization: `Bearer ${eastLedger.token}` };
    const answer = await fetch(`${net.api('east')}/v1/transactions`, { method: 'POST', headers, body: 'x' });
    t.equal(answer.status, 200);
  }

  step(t, 'no submission of north has failed, and the log has each acknowledged payment once');
  t.equal(await northLoad.stop(), undefined);
  const { height } = await northUser.submit(Buffer.from('end'));
  const ordered: string[] = [];
  for await (const block of northUser.follow({ from: 1 })) {
    for (const { transactions } of block.bundles ?? [])
      ordered.push(...transactions.map((bytes) => Buffer.from(bytes).toString()));
    if (block.header.height >= height) break;
  }
  const paymentsOf = (firm: string) => ordered.filter((text) => text.startsWith(`${firm} pays`));
  t.same([paymentsOf('north'), paymentsOf('west')], [northLoad.acknowledged, westLoad.acknowledged]);
}

for (const protocol of casesOf(['pbft', 'raft', 'cheap-paxos'] as const, ['pbft']))
  t.test(`[FND-11] ${protocol}: one change replaces a firm under load`, { timeout: 0 }, (t) =>
    replaceFirm(t, protocol),
  );
