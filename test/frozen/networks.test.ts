// This build continues the networks of every release, and reads their keys, backups and proofs.
// The long suite takes the first release and the last two, and the release tests take the others.
// The release tests also plant a change in each format, and see that it is noticed.
// Suite: long, split.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { findFreePortRange } from '../../cli/shared/ports.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { patchedBuild } from '../support/hosts/builds.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { shortFolder } from '../support/ledgers/programs.ts';
import { synod } from '../support/program.ts';
import { casesOf, runsIn } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';
import { membersIn, OFFLINE, PROOFS, PROTOCOLS, releases, unpack } from './releases.ts';

t.setTimeout(0);

const testedReleases = casesOf(releases(), [releases()[0]!, ...releases().slice(-2)]);

const verifying = (file: string) => `verify ${file} --network net/genesis.json --epochs net.epochs --json`;

/** Gives the nodes free ports. An unpacked sign-state is a copy, so each node is then told that it has moved. */
async function settle(net: EpochNet): Promise<void> {
  const names = membersIn(net.dir);
  const ports = names.map(net.config).flatMap(({ listen, http }) => [listen.port, http.port]);
  const base = await findFreePortRange('127.0.0.1', ports.length);
  for (const name of names) {
    const file = join(net.dir, 'net', name, 'config.json');
    const moved = (port: string) => String(base + ports.indexOf(Number(port)));
    writeFileSync(file, readFileSync(file, 'utf8').replace(new RegExp(ports.join('|'), 'g'), moved));
    await net.ok('node', 'repair', `net/${name}`, '--moved');
  }
}

for (const release of testedReleases)
  for (const protocol of PROTOCOLS)
    t.test(`a network of ${release} goes on under ${protocol}`, async (t) => {
      const net = new EpochNet(t, join(unpack(release, testdir(t)), protocol));
      const run = async (line: string) => (await net.ok(...line.split(' '))).stdout;
      const read = (file: string) => readFileSync(join(net.dir, file), 'utf8');
      const hasLedger = protocol === 'pbft';
      await settle(net);
      for (const line of hasLedger ? Object.values(OFFLINE) : []) await t.resolves(run(line), line);
      for (const name of membersIn(net.dir)) net.start(name);
      await net.inEpoch(hasLedger ? 2 : 0, membersIn(net.dir));
      await run('submit next --network net --timeout 180s --receipt next.receipt');
      for (const file of ['first.receipt', 'next.receipt'])
        t.match(await run(`verify ${file} --network net`), /^proved/);
      if (!hasLedger) return;
      for (const file of PROOFS) t.has(JSON.parse(await run(verifying(file))), JSON.parse(read(`${file}.facts`)), file);
      t.match(await run('ledger get sum --network net --timeout 180s --json'), '"value":7');
      const headers = { authorization: `Bearer ${read('token')}` };
      t.equal((await fetch(`${net.api('node-0')}/metrics`, { headers })).status, 200);
      for (const [name, { stdout }] of net.nodes) t.notMatch(stdout, /damaged/, `${name} has needed no healing`);
    });

/** The backups of these releases hold no tokens. */
const WITHOUT_TOKENS = ['0.4.0', '0.4.1', '0.5.0', '0.5.1'];

for (const release of testedReleases)
  t.test(`[REC-40] [AUTH-15] a backup of ${release} restores, also with foreign files`, async (t) => {
    const cwd = join(unpack(release, testdir(t)), 'pbft');
    const run = (line: string) => synod(line.split(' '), { cwd });
    for (const folder of ['.', 'data/log', 'data/app']) writeFileSync(join(cwd, 'backup', folder, '.DS_Store'), 'x');

    t.match(await run(OFFLINE.restore), { code: 0, stdout: /blocks 1 to \d+.*token import/s });
    t.ok(existsSync(join(cwd, 'restored/data/tokens-lost')), 'the node waits for an import');

    const token = readFileSync(join(cwd, 'token'), 'utf8');
    const authenticate = () => new TokenStore(join(cwd, 'restored/data')).authenticate(token);
    t.equal(authenticate(), null, 'no token works before the import');
    const imported = await run('node token import restored --from-backup old --leave-open');
    if (WITHOUT_TOKENS.includes(release)) t.match(imported, { code: 2, stderr: /This node has no .*token/ });
    else t.match([imported.code, authenticate()], [0, { name: 'old' }], imported.stderr);

    t.match(await run('node repair restored'), { stdout: /log: valid, blocks 1 to/ });

    writeFileSync(join(cwd, 'backup/data/log/000099.log'), 'x');
    t.match(await run('restore backup --to other --new-key'), { code: 2, stderr: /\[backup-damaged\]/ });
  });

/** For each format: a built file, a change in it, and the command of the test above that then fails. */
const PLANTED: Record<string, readonly [file: string, from: RegExp, to: string, line: string]> = {
  'genesis document': ['protocol/chain/genesis.js', /v1:genesis'/, "v1:other'", verifying('first.receipt')],
  'epoch document': ['protocol/epoch/document.js', /v1:epoch'/, "v1:other'", verifying('last.receipt')],
  vote: ['protocol/base/certificate.js', /v1:vote'/, "v1:other'", verifying('first.receipt')],
  change: ['protocol/epoch/control.js', /const VERSION = 1/, '$&0', OFFLINE.change],
  'party file': ['keys/party.js', /v1:party'/, "v1:other'", OFFLINE.party],
  "ledger's transaction": ['keys/user-key.js', /v1:user'/, "v1:other'", OFFLINE.ledger],
  'key file': ['crypto/encrypt.js', /'synod-seal'/, "'other'", OFFLINE.key],
  'sign-state': ['keys/guard/slots.js', /synodSS1/, 'synodSS2', OFFLINE.node],
  config: ['daemon/config.js', /recorderMiB/g, 'other', OFFLINE.node],
  backup: ['cli/node/backup-folder.js', /'backup.json'/, "'other.json'", OFFLINE.restore],
  rules: ['protocol/base/versions.js', /RULES_M(IN|AX) = /g, '$&1', verifying('net.chain')],
};

if (runsIn('release'))
  t.test('a planted change of each format is noticed', async (t) => {
    // Inside the project, the ledger would import the unchanged kit.
    const root = unpack(
      releases()[0]!,
      shortFolder(t, () => {}),
    );
    const net = new EpochNet(t, join(root, 'pbft'));
    await settle(net);
    for (const [at, [name, [file, from, to, line]]] of Object.entries(PLANTED).entries()) {
      const main = patchedBuild(join(root, `build-${at}`), '50.0.0', [[file, from, to]]);
      const { code, stdout, stderr } = await synod(line.split(' '), { main, cwd: net.dir });
      t.not(code, 0, `${name}: ${(stderr || stdout).slice(0, 200)}`);
      await net.ok(...line.split(' '));
    }
  });
