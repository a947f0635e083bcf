// One operator gives its own member hostile addresses and keys that the rules accept, on real processes. It signs
// without the commands, which refuse some of them. Every other member, an observer, the SDK and the commands must go on.
// All addresses stay on this machine. SYNOD_SEED repeats the generated ones.
// Suite: wide, split.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { updateControlFile } from '../../../cli/shared/control-file.ts';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { connect, LedgerClient } from '../../../client/index.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { Random, seedOf } from '../../../lab/sim/random.ts';
import { type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { encodeControl } from '../../../protocol/epoch/control.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { type Entry, signOwnChange } from '../../support/hosts/own-change.ts';
import { step } from '../../support/step.ts';
import { runsIn } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NETWORK = ['--network', 'net'];
const TYPO = 'ws://127.0.0.1:70000';
/** The hostile member is the first one, so it leads at first, and every list names it before the others. */
const HOSTILE = 'constructor';
/** Each founder chooses its own name. These also have a meaning in JavaScript, in metrics or in a config. */
const HONEST = ['0', 'other', 'source-0'] as const;
const MEMBERS = [HOSTILE, ...HONEST];

const seed = Number(process.env.SYNOD_SEED ?? Date.now() % 1e6);
t.comment(`SYNOD_SEED=${seed}`);
const random = new Random(seedOf(seed));

const INVALID_HOSTS = ['256.0.0.1', '1.2.3.4.5', 'host.1', '09', '4294967296', '[:::]', '[1.2.3.4]'];
/** Only some platforms accept the last one. */
const ODD_HOSTS = ['0', '0x7f.1', '[::]', 'a..localhost', `${'a'.repeat(243)}.localhost`, 'xn--a.localhost'];
const PATHS = ['', '//', '/../..', '/peer/vote', `/${'~'.repeat(200)}`];

const drawAddress = (hosts: readonly string[]): string =>
  `${random.pick(['ws', 'wss'])}://${random.pick(hosts)}:${random.pick([1, 9, 65_535])}${random.pick(PATHS)}`;

const listenAddressOf = (net: EpochNet, name: string): string => `ws://127.0.0.1:${net.config(name).listen.port}`;

/** Starts the members, an observer that knows only the epochs' addresses, and a client. `app` has their flags. */
async function startNetwork(t: Test, protocol: Protocol, app: readonly string[] = []) {
  const net = new EpochNet(t, testdir(t));
  const port = await findFreePortRange('127.0.0.1', 2 * MEMBERS.length);
  const hosts = MEMBERS.map((name, id) => `${name}=127.0.0.1:${port + id}`).join();
  const parameters = ['--param', 'viewTimeoutMs=3000', '--param', 'heartbeatMs=500'];
  await net.ok('init', 'net', '--unencrypted', '--hosts', hosts, '--protocol', protocol, ...parameters, ...app);
  for (const [id, name] of MEMBERS.entries()) {
    const http = { host: '127.0.0.1', port: port + MEMBERS.length + id };
    const config = { ...net.config(name), http, recorderMiB: 0 };
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify(config));
  }
  await net.observer('observer', { peers: {}, recorderMiB: 0 });

  const restartAll = async () => {
    await net.kill();
    for (const name of MEMBERS) net.start(name, ...app);
    net.start('observer', '--observe', ...app);
  };
  await restartAll();
  net.forbidExits();
  await net.inEpoch(0, MEMBERS);

  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const replicas = MEMBERS.map((name) => ({ name, url: listenAddressOf(net, name) }));
  const client = await connect({
    genesis,
    replicas,
    key: SecretKey.generate(),
    options: { connectTimeoutMs: 180_000 },
  });
  t.teardown(() => client.close());
  const order = (bytes: Uint8Array) => eventually('the client has a receipt', () => client.submit(bytes));

  const expectProvedValue = async (url: string) => {
    const ledger = new LedgerClient({ genesis, url, epochs: client.epochs.proofs, timeoutMs: 180_000 });
    t.has(await ledger.value('seat/100'), { value: 'free' }, `${url} proves a value`);
  };

  /** Waits for a receipt, and for values whose proofs need every member that can be dialled. */
  const expectService = async (what: string) => {
    const { height } = await order(Buffer.from(what));
    await eventually('the observer follows', async () => ((await net.status('observer'))?.height ?? 0) >= height);
    t.pass(`a transaction is ordered with ${what}`);

    const urls = app.length > 0 ? [net.api('observer'), net.api(HONEST[1]), listenAddressOf(net, HONEST[0])] : [];
    for (const url of urls) await expectProvedValue(url);
  };

  const enterEpochWith = async (entry: Entry) => {
    const epoch = client.epochs.last.epoch + 1;
    await order(encodeControl(await signOwnChange(net, client, HOSTILE, entry)));
    await eventually(`the client knows epoch ${epoch}`, () => client.epochs.last.epoch === epoch);
    // The last member is the auxiliary of Cheap Paxos, which gets no blocks.
    await net.inEpoch(epoch, protocol === 'cheap-paxos' ? HONEST.slice(0, -1) : HONEST);
    await expectService(`${entry.address}${entry.key ? ' and a new key' : ''}`);
  };
  return { net, client, restartAll, expectProvedValue, expectService, enterEpochWith };
}

if (runsIn('wide'))
  t.test('EPO-40 EPO-41: a hostile entry harms only its own member', async (t) => {
    const app = ['--app', modulePath('test/support/ledgers/echo.ts')];
    const network = await startNetwork(t, 'pbft', app);
    const { net, client, restartAll, expectProvedValue, expectService, enterEpochWith } = network;
    const victim = listenAddressOf(net, HONEST[0]);

    step(t, 'the operator takes an address at which users reach a member, and which no epoch had');
    const alias = `${victim}/`;
    await enterEpochWith({ address: alias });
    await expectProvedValue(alias);

    step(t, 'the operator tries the addresses of other nodes, odd addresses, none, and invalid ones');
    const others = [victim, listenAddressOf(net, 'observer'), net.api(HONEST[0]).replace('http', 'ws')];
    for (const address of [...others, drawAddress(ODD_HOSTS), null, drawAddress(INVALID_HOSTS), TYPO])
      await enterEpochWith({ address });

    step(t, 'all nodes start in an epoch with an invalid address');
    await restartAll();
    await expectService('a restart');

    step(t, 'the commands work, and `why` names the address');
    await net.ok('submit', 'by a command', ...GENESIS, '--key', 'net/client.key', '--timeout', '180s');
    const doctor = JSON.parse((await net.synod('doctor', `net/${HOSTILE}`, '--json')).stdout);
    t.has(
      doctor.checks.find(({ check }: { check: string }) => check === 'ports'),
      { result: 'ok' },
    );
    const warning = `the address of ${HOSTILE}, ${TYPO}, is not a valid URL`;
    const why = async () => (await net.synod('why', '--network', `net/${HONEST[0]}`)).stdout;
    t.match(await why(), new RegExp(`${warning}.*synod change member address ${HOSTILE} URL.*\\[address-invalid\\]`));

    step(t, 'the commands draft and sign an address only if it is valid');
    const draft = (url: string) => net.synod('change', 'member', 'address', HOSTILE, url, ...NETWORK, '--out', 'home');
    const sign = (file: string) =>
      net.synod('change', 'sign', file, '--key', `net/operators/${HOSTILE}.key`, ...NETWORK);
    const invalid = drawAddress(INVALID_HOSTS);
    const byHand = await signOwnChange(net, client, HOSTILE, { address: invalid });
    await updateControlFile(join(net.dir, 'invalid'), byHand);
    t.match(await draft(invalid), { code: 2, stderr: 'is not valid' });
    t.match(await sign('invalid'), { code: 2, stderr: 'is not a valid URL' });
    const promoted = await net.synod('change', 'member', 'promote', 'invalid', '--key', 'net/client.key', '--at', '1');
    t.match(promoted, { code: 2, stderr: 'is not a valid URL' });

    step(t, 'the remedy removes the warning');
    t.has(await draft(listenAddressOf(net, HOSTILE)), { code: 0 });
    t.has(await sign('home'), { code: 0 });
    await net.ok('change', 'submit', 'home', ...NETWORK, '--timeout', '180s');
    await eventually('`why` has no warning', async () => /^(healthy|idle)(?!.*address-invalid)/s.test(await why()));

    step(t, 'the operator names a key that no node runs, and then its first key again');
    await net.stop(HOSTILE);
    await enterEpochWith({ address: victim, key: SecretKey.generate() });
    const firstKey = await openKeyFile(join(net.dir, 'net', HOSTILE, 'replica.key'), undefined);
    await enterEpochWith({ address: TYPO, key: firstKey });
  });

for (const protocol of runsIn('release') ? protocols.filter((each) => each !== 'pbft') : [])
  t.test(`EPO-40 EPO-41: under ${protocol}, a hostile address harms only its own member`, async (t) => {
    const { net, restartAll, expectService, enterEpochWith } = await startNetwork(t, protocol);
    for (const address of [listenAddressOf(net, HONEST[0]), drawAddress(ODD_HOSTS), drawAddress(INVALID_HOSTS)])
      await enterEpochWith({ address });

    await restartAll();
    await expectService('a restart');
  });
