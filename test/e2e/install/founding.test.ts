// Runs the ceremony of docs/manual/found-a-network.md without systemd, for an open chain without TLS.
// consortium.test.ts runs the whole page. The hosts have their own directories and network namespaces, or else loopback
// addresses.
// Suite: wide.

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { eventually } from '../../support/eventually.ts';
import { foundingCommand } from '../../support/hosts/founding-page.ts';
import { namespaces } from '../../support/hosts/namespaces.ts';
import { Program } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(900_000);
const root = testdir(t);
const spaces = await namespaces(5);
t.ok(spaces, 'each host has its own network', { skip: spaces === null && 'needs user namespaces and `ip`' });
const basePort = await findFreePortRange('0.0.0.0', 8);

function hostOf(name: string, index: number, member = index) {
  const cwd = join(root, `host-${index}`);
  mkdirSync(cwd);
  const onlyLoopback = index === member ? '127.0.0.1' : 'localhost';
  const ip = process.platform === 'linux' ? `127.0.0.${index + 1}` : onlyLoopback;
  return {
    name,
    cwd,
    address: spaces === null ? `ws://${ip}:${basePort + member}` : `ws://10.0.0.${index + 1}:7000`,
    http: spaces === null ? ` --http 127.0.0.1:${basePort + 4 + member}` : '',
    through: spaces?.through(index) ?? [],
    env: { SYNOD_PASSPHRASE: `secret of ${name}` },
  };
}
type Host = ReturnType<typeof hostOf>;
const parties = [hostOf('north', 0), hostOf('south', 1), hostOf('east', 2), hostOf('west', 3)] as const;
const [north, south, east, west] = parties;
const newHost = hostOf('west', 4, 3);

/** Returns the arguments of a command of the page, with the files in the current folder. */
const fromPage = (text: string, before?: string): string =>
  foundingCommand(text, before).replace('synod ', '').replace('/var/lib/synod', '$NAME');

const programs: Program[] = [];
function launch(host: Host, command: string): Program {
  const line = command
    .replaceAll('$NAME', host.name)
    .replace('$ADDRESS', host.address)
    .replace('$NEW_ADDRESS', newHost.address);
  const program = new Program(line.split(' '), { ...host, name: `${host.name}: ${line}` });
  programs.push(program);
  return program;
}

async function ok(host: Host, command: string): Promise<string> {
  const { code, stdout, stderr } = await launch(host, command).ended;
  assert.equal(code, 0, `${host.name}: ${command}\n${stdout}${stderr}`);
  return stdout;
}

/** Repeats a command until its output matches. */
function shows(host: Host, command: string, pattern: RegExp): Promise<true> {
  const look = async () => pattern.test((await launch(host, command).ended).stdout);
  return eventually(`${command} at ${host.name} prints ${pattern}`, look);
}

const replicas = new Map<Host, Program>();
async function start(host: Host, command: string): Promise<Program> {
  const replica = launch(host, command);
  replicas.set(host, replica);
  await replica.printed(/"msg":"started"/);
  return replica;
}

const stop = (host: Host) => replicas.get(host)!.end('SIGTERM');
const send = (from: Host, file: string, to: Host, as = file) =>
  cpSync(join(from.cwd, file), join(to.cwd, as), { recursive: true });
const everywhere = <T>(work: (host: Host) => Promise<T>) => Promise.all(parties.map(work));

t.test('[FND-4] [FND-5] four parties found a network, move a member, and recover a sign-state', async (t) => {
  t.setTimeout(900_000);
  t.teardown(async () => {
    await Promise.all(programs.map((program) => program.end()));
    spaces?.close();
  });
  const refuses = async (host: Host, command: string, code: string) =>
    t.match((await launch(host, command).ended).stderr, `[${code}]`, `${command}: ${code}`);

  // Encryption is slow on purpose, so only one party does it.
  const forOperator = fromPage('generate operator.key');
  const forNode = fromPage('--operator', '--issuer');
  const signParty = fromPage('genesis sign').replace('party.json', '$NAME/party.json').replace(' --key issuer.key', '');
  await everywhere(async (host) => {
    const plain = host === south ? '' : ' --unencrypted';
    await ok(host, forNode.replace('$OPERATOR', (await ok(host, forOperator + plain)).slice(0, 64)) + plain);
    await ok(host, signParty);
  });
  const signState = join(east.cwd, 'east/data/sign-state');
  const unbound = readFileSync(signState);
  for (const host of parties) send(host, `${host.name}/party.json`, newHost, `${host.name}.json`);
  await ok(newHost, `${fromPage('genesis assemble')} --open --param viewTimeoutMs=2000`);
  for (const host of parties) send(newHost, 'genesis.json', host);
  const show = fromPage('genesis show');
  const accept = fromPage('genesis accept', '--http');
  const run = 'start $NAME';
  const heard = await everywhere(async (host) => {
    const [, chain = '', words] = /chain id (\w+)\n((?: +\d\.(?: +[a-z]+){4}\n){8})/.exec(await ok(host, show)) ?? [];
    await ok(host, accept.replace('$CHAIN', chain) + host.http);
    return words;
  });
  t.equal(new Set(heard).size, 1, 'all hear the same words');
  await everywhere((host) => start(host, run));

  const submit = 'submit --network $NAME hello';
  const status = 'status --network $NAME';
  const why = 'why --network $NAME';
  const allAnswer = /^replica.*\n(\w+ +\d.*\n){4}/;
  await ok(north, submit);
  await shows(east, status, allAnswer);
  await shows(east, why, /^(healthy|idle): /m);
  const page = launch(north, 'console --network $NAME');
  await page.printed(/http:\S+#console/);
  const [url] = /http:\S+(?=#console)/.exec(page.stdout)!;
  const watch = `let text = '';
    for await (const chunk of (await fetch('${url}v1/events')).body)
      if ((text += Buffer.from(chunk)).includes('4 of 4')) process.exit(0);
    process.exit(1);`;
  const watcher = new Program(['--input-type=module', '-e', watch], { ...north, executable: process.execPath });
  programs.push(watcher);
  t.match(await eventually('the console hears all members', () => watcher.ended), { code: 0 });
  await page.end('SIGTERM');
  await shows(newHost, 'status --network genesis.json', allAnswer);

  await ok(west, 'change member address west $NEW_ADDRESS --network west --out move.json');
  const sign = 'change sign move.json --key operator.key --network $NAME';
  for (const [signer, receiver] of [
    [west, east],
    [east, south],
    [south, north],
  ] as const) {
    await ok(signer, sign);
    send(signer, 'move.json', receiver);
  }
  await stop(west);
  send(west, 'west', newHost);
  rmSync(west.cwd, { recursive: true });
  await ok(north, 'change submit move.json --network $NAME');
  await refuses(newHost, run, 'guard-copied');
  await ok(newHost, 'node repair west --moved');
  await start(newHost, run);
  await shows(north, status, new RegExp(`west +\\d.*${newHost.address}`));
  await stop(east);
  t.ok(await ok(newHost, submit), 'without east, a block needs the vote of the moved member');

  writeFileSync(signState, unbound);
  await refuses(east, run, 'guard-copied');
  rmSync(signState);
  await refuses(east, run, 'guard-missing');
  await refuses(east, `${run} --observe`, 'guard-missing');
  const config = JSON.parse(readFileSync(join(east.cwd, 'east/config.json'), 'utf8'));
  const variant = (more: object) => {
    writeFileSync(join(east.cwd, 'east/other.json'), JSON.stringify({ ...config, ...more }));
    return 'start east/other.json';
  };
  await refuses(east, variant({ nextKey: 'client.key' }), 'guard-missing');
  const joining = launch(east, `${variant({ member: 'fifth', key: 'client.key', dataDir: 'fifth' })} --observe`);
  await joining.printed(/has no sign-state.*"msg":"observing"/s);
  t.match(await joining.end('SIGTERM'), { code: 0 }, 'an observer stops while it connects');
  t.strictSame(
    readdirSync(east.cwd, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('sign-state')),
    [],
    'no start has made a sign-state',
  );

  await ok(east, 'node repair east --readmit');
  await (await start(east, run)).printed(/"readmitted"/);
  await stop(north);
  t.ok(await ok(east, `${submit} --timeout 3m`), 'without north, a block needs the vote of the recovered member');
});
