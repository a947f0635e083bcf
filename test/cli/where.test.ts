// The one way to say where, for every command in the program's tree. test/e2e/node-folder.test.ts has running nodes.
// Suite: wide.

import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { CommandUnknownOpts } from 'commander';
import t from 'tap';
import { buildProgram } from '../../cli/program.ts';
import { findEndpoints, findGenesis, loadNodeConfigAsOwner, readNetwork } from '../../cli/shared/network.ts';
import { PartyNet } from '../support/hosts/party-net.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
delete process.env.SYNOD_NETWORK;
delete process.env.SYNOD_TOKEN_FILE;
const root = testdir(t);
const at = (...path: string[]) => join(root, ...path);
const net = at('net');
const node = at('net/node-1');
const genesis = at('net/genesis.json');
const config = at('net/node-1/config.json');
const change = at('change.json');
const key = at('net/operators/node-0.key');
await synod(['init', net, '--unencrypted']);
await synod(['change', 'param', 'set', 'window=5', '--network', genesis, '--out', change]);
const party = at('firms/east.json');
mkdirSync(at('firms'));
await new PartyNet(t, at('firms')).createFirm('east');
mkdirSync(at('empty'));
process.chdir(at('empty'));
t.teardown(() => process.chdir('/'));

/** These commands make new networks or nodes, or read single files. `dev` takes --network, but no default. */
const nowhere = `demo, init, keys show, keys encrypt, keys decrypt, genesis assemble, genesis show, genesis accept,
  genesis sign, genesis join, observe, change member promote, change combine, restore, app serve, completion`.split(
  /,\s+/,
);

/** Every other command, with the arguments that it cannot do without. */
const lines: Readonly<Record<string, readonly string[]>> = {
  'keys generate': ['new.key', '--unencrypted', '--sign-state'],
  'node token create': ['ops', '--role', 'read'],
  'node party add': [party],
  'node party list': [],
  'node party renew': ['--issuer', key],
  'node token list': [],
  'node token export': [],
  'node token import': ['--none'],
  'node token rotate': ['ops'],
  'node token revoke': ['ops'],
  'node token forget': ['second'],
  'app check': ['app.js', '--replay', 'net.chain'],
  'app set-aside': [],
  'change app skip': ['0'.repeat(64), '--plan'],
  'change app switch': ['2', '--plan'],
  start: ['--app', 'none.js'],
  'node probe': [],
  'node transfer-leadership': [],
  submit: ['hello'],
  'ledger send': ['{}', '--key', key],
  'ledger fate': ['00'.repeat(40)],
  'ledger get': ['key'],
  'ledger list': [],
  follow: [],
  'audit export': ['--out', 'net.chain'],
  verify: [change],
  'audit evidence': [],
  'audit forks': [change],
  doctor: [],
  status: [],
  console: [],
  why: [],
  'node replay': [],
  'change member add': ['east', '--key', key, '--plan'],
  'change member remove': ['east', '--plan'],
  'change member revoke': ['east', '--plan'],
  'change member suspend': ['east', '--plan'],
  'change member resume': ['east', '--plan'],
  'change member rotate': ['east', '--key', key, '--plan'],
  'change member operator': ['east', '--key', key, '--plan'],
  'change member address': ['east', 'none', '--plan'],
  'change party add': [party, '--plan'],
  'change party remove': ['east', '--plan'],
  'change party replace': ['west', party, '--plan'],
  'change param rules': ['2', '--plan'],
  'change param set': ['window=5', '--plan'],
  'change param issuers': [key, '--plan'],
  'change param policy': ['3', '--plan'],
  'change param protocol': ['raft', '--plan'],
  'grant add': [key, '--key', key],
  'grant revoke': [key, '--key', key],
  'grant submit': [change],
  'grant list': [],
  'change list': [],
  'change show': [change],
  'change sign': [change, '--key', key],
  'change submit': [change, '--timeout', '1ms'],
  backup: ['--out', 'copy', '--without-log'],
  'node repair': [],
  'node convert-log': [],
  'recover freeze': ['--out', 'memory'],
  'recover draft': [change, '--plan'],
  'recover accept': [change],
};

function leavesOf(command: CommandUnknownOpts, path: readonly string[] = []): [string, CommandUnknownOpts][] {
  if (command.commands.length === 0) return [[path.join(' '), command]];
  return command.commands.flatMap((each) => leavesOf(each, [...path, each.name()]));
}

const leaves = leavesOf(await buildProgram());

t.test('every command takes either [node] or --network, and shows no other way', async (t) => {
  t.strictSame(leaves.map(([name]) => name).sort(), [...nowhere, 'dev', ...Object.keys(lines)].sort());
  for (const [name, command] of leaves) {
    const shown = command.options.filter(({ hidden }) => !hidden).map(({ flags }) => flags);
    const last = command.registeredArguments.at(-1);
    const ways = [last?.name() === 'node' && !last.required, shown.includes('--network <path>')].filter(Boolean);
    t.equal(ways.length, nowhere.includes(name) ? 0 : 1, name);
    const old = command.options
      .map(({ flags }) => flags)
      .filter((flags) => /^--(genesis |config |http <url>|dir )/.test(flags));
    t.strictSame(old, name === 'demo' ? ['--dir <dir>'] : [], `${name} has no other flag for it`);
  }
});

const nothingHere = /^which (network|node)\? \S+empty \(the current folder\) has no config/;
const distrust = /which network\? A genesis document in the current folder/;

t.test('every command looks in the current folder, and says so if no network is there', async (t) => {
  for (const [name, args] of Object.entries(lines))
    await t.rejects(
      (await buildProgram()).parseAsync([...name.split(' '), ...args], { from: 'user' }),
      { code: 'usage', exit: 2, message: ['verify', 'audit forks'].includes(name) ? distrust : nothingHere },
      name,
    );
});

t.test('a command that cannot be undone names its default', async (t) => {
  const names =
    `keys generate, node token create, node token rotate, node token revoke, submit, grant add, grant revoke,
    grant submit, change sign, change submit, node repair, node convert-log, recover freeze, recover accept, start`.split(
      /,\s+/,
    );
  // The line comes first, whether or not the command then succeeds. With damaged epoch proofs, none waits for a peer.
  const copy = at('copy');
  cpSync(node, copy, { recursive: true });
  writeFileSync(join(copy, 'data/epochs'), 'damaged');
  cpSync(key, join(copy, 'client.key'));
  const said = (source: string) => `^using node-1 of network "local" \\([0-9a-f]{8}\\) in \\S+copy \\(${source}\\)\\n`;
  for (const name of names) {
    const { stderr } = await synod([...name.split(' '), ...lines[name]!], { cwd: copy });
    t.match(stderr, new RegExp(said('the current folder')), name);
  }
  t.match(
    (await synod(['node', 'repair'], { env: { SYNOD_NETWORK: copy } })).stderr,
    new RegExp(said('SYNOD_NETWORK')),
  );
  t.match(await synod(['node', 'repair', node]), { code: 0, stderr: /^$/ }, 'a given node needs no such line');
});

t.test('a verifier does not trust a genesis document that may have come with the file', async (t) => {
  for (const name of ['verify', 'audit forks']) {
    for (const cwd of [net, node])
      t.match(await synod([...name.split(' '), change], { cwd }), { code: 2, stderr: distrust }, name);
    t.match(
      await synod([...name.split(' '), change, '--network', '.'], { cwd: node }),
      { code: 3 },
      'the file is read',
    );
    t.match(await synod([...name.split(' '), change], { env: { SYNOD_NETWORK: net } }), { code: 3 });
  }
});

t.test('a step that cannot be undone is refused if the defaults disagree', async (t) => {
  const cwd = at('net/node-3');
  for (const SYNOD_NETWORK of [node, net])
    t.match(await synod(['recover', 'accept', change], { cwd, env: { SYNOD_NETWORK } }), {
      code: 2,
      stderr: /the current folder is another node/,
    });
  t.match(await synod(['node', 'repair'], { cwd, env: { SYNOD_NETWORK: cwd } }), { code: 0 });
});

t.test('a folder with two different genesis documents names no network', async (t) => {
  const copy = at('net/mixed');
  cpSync(node, copy, { recursive: true });
  t.teardown(() => rmSync(copy, { recursive: true }));
  writeFileSync(join(copy, 'config.json'), JSON.stringify({ ...JSON.parse(readFileSync(config, 'utf8')), genesis }));
  writeFileSync(join(copy, 'genesis.json'), `${readFileSync(genesis, 'utf8')} `);
  t.throws(() => findGenesis({ network: copy }), /is not the genesis document that/);
  t.equal(loadNodeConfigAsOwner(copy).member, 'node-1', 'the node itself goes by its config');
});

t.test('a new key takes --network only with --sign-state', async (t) => {
  t.match(await synod(['keys', 'generate', at('other.key'), '--unencrypted', '--network', net]), { code: 2 });
});

t.test('the command line comes before SYNOD_NETWORK, and that before the current folder', async (t) => {
  t.teardown(() => {
    delete process.env.SYNOD_NETWORK;
    process.chdir(at('empty'));
  });
  process.chdir(at('net/node-0'));
  t.equal(loadNodeConfigAsOwner(undefined).member, 'node-0');
  process.env.SYNOD_NETWORK = node;
  t.equal(loadNodeConfigAsOwner(undefined).member, 'node-1');
  t.equal(loadNodeConfigAsOwner('../node-2').member, 'node-2');
});

t.test(
  'a node is its directory or its config; a network is also the directory of init, or a genesis file',
  async (t) => {
    for (const path of [node, config]) t.equal(loadNodeConfigAsOwner(path).file, config);
    for (const path of [net, genesis])
      t.throws(() => loadNodeConfigAsOwner(path), /which node\? .* names a whole network/);
    t.throws(() => loadNodeConfigAsOwner('none.json'), { code: 'config-unreadable' });
    t.throws(() => findGenesis({ network: 'none.json' }), { code: 'genesis-unreadable' });
    const asked = (network: string) => readNetwork({ network }).endpoints.map(({ name }) => name);
    for (const network of [net, node, config, genesis]) {
      t.strictSame(Buffer.from(findGenesis({ network }).document), readFileSync(genesis));
      t.equal(readNetwork({ network }).replicas.length, 4);
    }
    t.strictSame(asked(net), ['node-0', 'node-1', 'node-2', 'node-3']);
    t.strictSame([asked(node), asked(config), asked(genesis)], [['node-1'], ['node-1'], []]);
    t.throws(() => findEndpoints({ network: genesis }), /no HTTP API is known/);
  },
);

t.test('--replica adds an address or replaces that of its name', async (t) => {
  const url = 'http://127.0.0.1:1';
  const asked = (where: Parameters<typeof findEndpoints>[0]) =>
    findEndpoints(where).endpoints.map(({ name, api }) => (api?.url === url ? `${name} given` : name));
  t.strictSame(asked({ network: node, replica: [{ name: null, url }] }), ['node-1', 'null given']);
  t.strictSame(asked({ network: node, replica: [{ name: 'node-1', url }] }), ['node-1 given']);
  const own = { name: null, url: findEndpoints({ network: node }).endpoints[0]!.api!.url };
  t.strictSame(asked({ network: node, replica: [own] }), ['node-1'], 'a known address keeps its name');
  const localNodeAt = (network: string, url: string) =>
    findEndpoints({ network, replica: [{ name: 'x', url }] }).endpoints.at(-1)!.api!.localNode;
  t.ok(localNodeAt(node, own.url) && localNodeAt(net, own.url), 'AUTH-18: a given address must prove its node too');
  t.notOk(localNodeAt(node, url), 'AUTH-18: only the port of a config is exempt from the check of certificates');
  t.strictSame(asked({ replica: [{ name: null, url }] }), ['null given'], 'no network is needed');
  const gateway = (name: string) => readNetwork({ network: node, replica: [{ name, url: 'ws://127.0.0.1:1' }] });
  t.match(gateway('node-2').replicas, { length: 4, 0: { name: 'node-2', url: 'ws://127.0.0.1:1' } });
  t.throws(() => gateway('east'), /--replica east: no member/);
  t.match(await synod(['status', '--replica', 'ws://127.0.0.1:1']), { code: 2, stderr: /node-0=ws:/ }, 'no name');
});

t.test('the file `tokens` in the directory supplies tokens, unless SYNOD_TOKEN_FILE names another', async (t) => {
  const { stdout } = await synod(['node', 'token', 'create', 'ops', node, '--role', 'read']);
  const [url = '', token] = stdout.trim().split(' ');
  writeFileSync(join(node, 'tokens'), stdout, { mode: 0o600 });
  const apiIn = (network: string) =>
    findEndpoints({ network, replica: [{ name: 'given', url }] }).endpoints.at(-1)!.api!;
  const api = apiIn(node);
  t.strictSame(api.findTokenInFile('/v1/why'), token);
  process.env.SYNOD_TOKEN_FILE = '/dev/null';
  t.strictSame(api.findTokenInFile('/v1/why'), undefined);
  delete process.env.SYNOD_TOKEN_FILE;
  writeFileSync(join(node, 'tokens'), 'malformed');
  t.throws(() => api.findTokenInFile('/v1/why'), /line 1/);
  t.strictSame(api.findTokenInFile('/healthz'), undefined, 'a probe does not read the file');
  t.strictSame(apiIn(at('net/node-2')).findTokenInFile('/v1/why'), undefined);
});
