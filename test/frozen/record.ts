// `npm run freeze`: records this commit as a release, in a new folder of the fixtures (releases.ts).

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { version } from '../../daemon/process/version.ts';
import { EpochNet, GENESIS } from '../support/hosts/epoch-net.ts';
import { fixtureOf, membersIn, PROOFS, PROTOCOLS, releases } from './releases.ts';
import { surfaceOf } from './surface.ts';

t.setTimeout(0);

const LEDGER = `import { Ledger } from 'synod/ledger';
export default class extends Ledger {
  apply({ body: { add } }, block) {
    if (!(add > 0)) return { refused: 'too-little' };
    const sum = (this.state.get('sum') ?? 0) + add;
    this.state.set('sum', sum);
    this.schedule('soon', block.time + 1);
    this.schedule('late', 2 ** 45);
    return { value: sum, events: [{ add }] };
  }
  timer(name) {
    this.state.set('timer/' + name, { z: ['ü', null], a: true });
    return { events: [{ name }] };
  }
}
`;

/** Gives the network outcomes, two more epochs and a grant, and leaves one file of each kind that people keep. */
async function live(net: EpochNet, run: (line: string) => Promise<{ stdout: string }>): Promise<void> {
  const operators = membersIn(net.dir)
    .slice(1)
    .map((name) => `net/operators/${name}.key`);
  const change = (line: string) => net.change('node-0', operators, `change ${line}`.split(' '));
  const save = (file: string, text: string | Buffer) => writeFileSync(join(net.dir, file), text);
  const send = 'ledger send --key net/client.key --network net';
  await run(`${send} {"add":5} --id first --proof fate.proof`);
  await net.synod(...send.split(' '), '{"add":0}');
  await net.submit('node-0', await change('param set window=5'));
  await run(`${send} {"add":2}`);
  await run('ledger get sum --network net --proof value.proof');
  await run('ledger list --limit 9 --network net --proof list.proof');
  save('passphrase', 'the public passphrase of the fixtures');
  await run('keys generate issuer.key --passphrase-file passphrase');
  await net.submit('node-0', await change('param issuers issuer.key'));
  await run('grant add net/client.key --key issuer.key --passphrase-file passphrase --network net');
  await run('submit last --network net --receipt last.receipt');
  save(
    'token',
    /synod_\S+/.exec((await run('node token create old net/node-0 --role metrics --leave-open')).stdout)![0],
  );
  save('waiting.json', readFileSync(join(net.dir, await change('param set window=6'))));
  await run('backup net/node-0 --out backup --with-log');
  await run('audit export --key net/client.key --network net --out net.chain');
  for (const file of PROOFS)
    save(`${file}.facts`, (await net.ok('verify', file, ...GENESIS, '--epochs', 'net.epochs', '--json')).stdout);
  for (const [at, name] of ['a', 'b', 'c'].entries()) {
    const { publicKey } = JSON.parse(readFileSync(join(net.dir, operators[at]!), 'utf8'));
    await run(
      `keys generate ${name} --unencrypted --party ${name} --address ws://${name}:7000 --operator ${publicKey}`,
    );
    await run(`genesis sign ${name}/party.json --key ${operators[at]}`);
  }
}

const [release = '', commit = ''] = version().split('+');
assert.match(commit, /^[0-9a-f]+$/, 'commit all changes first');
assert(!existsSync(fixtureOf(release)), `${release} is recorded already`);
const root = mkdtempSync(join(tmpdir(), 'synod-freeze-'));
t.teardown(() => rmSync(root, { recursive: true }));

for (const protocol of PROTOCOLS) {
  const net = new EpochNet(t, join(root, protocol));
  const run = (line: string) => net.ok(...line.split(' '));
  const hasLedger = protocol === 'pbft';
  mkdirSync(net.dir);
  if (hasLedger) writeFileSync(join(net.dir, 'ledger.mjs'), LEDGER);
  await run(
    `init net --unencrypted --protocol ${protocol} --param viewTimeoutMs=3000${hasLedger ? ' --app ledger.mjs' : ''}`,
  );
  const names = membersIn(net.dir);
  for (const name of names) {
    const config = net.config(name);
    const http = { ...config.http, roles: { read: { access: 'open' }, submit: { access: 'open' } } };
    const more = { http, recorderMiB: 0, ...(hasLedger && { app: '../../ledger.mjs' }) };
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify({ ...config, ...more }));
    net.start(name);
  }
  await net.inEpoch(0, names);
  await run('submit first --network net --receipt first.receipt');
  if (hasLedger) await live(net, run);
  // One folder is as a crash leaves it.
  await net.kill(['node-1']);
  await Promise.all(names.map(net.stop));
}

const surface = await surfaceOf(root);
for (const candidate of releases().filter((name) => name.includes('-')))
  rmSync(fixtureOf(candidate), { recursive: true });
mkdirSync(fixtureOf(release), { recursive: true });
execFileSync('tar', ['-czf', fixtureOf(release, 'networks.tar.gz'), '--numeric-owner', '-C', root, ...PROTOCOLS]);
writeFileSync(fixtureOf(release, 'surface.json.gz'), gzipSync(JSON.stringify(surface)));
writeFileSync(
  fixtureOf(release, 'proofs.json.gz'),
  gzipSync(readFileSync(projectPath('docs/reference/proof-vectors.json'))),
);
writeFileSync(fixtureOf(release, 'commit'), `${commit}\n`);
t.pass(`${release} is recorded`);
