// Builds a release and installs it in a plain Debian root.
// One replica runs as the Dockerfile says, and one under a real systemd.
// Suite: release.

import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { inspectKeyFile } from '../../../cli/shared/key-files.ts';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { modulePath, projectPath } from '../../../daemon/process/project-files.ts';
import { ORIGINAL_SHA256, PATCHED_SHA256 } from '../../../storage/rocks-patch.ts';
import { eventually } from '../../support/eventually.ts';
import { enterRoot, ownControlGroup, plainDebian, succeeded, whyNoRoot } from '../../support/hosts/debian.ts';

t.setTimeout(0);

const scratch = fs.mkdtempSync(join(tmpdir(), 'synod-install-'));
t.teardown(() => fs.rmSync(scratch, { recursive: true }));
const run = (command: string, args: string[]) =>
  promisify(execFile)(command, args, {
    cwd: scratch,
    timeout: 600_000,
    killSignal: 'SIGKILL',
    encoding: 'utf8',
  });
const read = (...path: string[]) => fs.readFileSync(join(...path), 'utf8');
const build = (...args: string[]) => run(process.execPath, [projectPath('deploy/release.mjs'), scratch, ...args]);
const release = (await build()).stdout.trim();
const { version } = JSON.parse(read(projectPath('package.json')));

t.test('the checksums and the bill of materials cover the whole archive', { timeout: 0 }, async (t) => {
  t.equal((await run('sha256sum', ['--check', 'SHA256SUMS'])).stdout.match(/: OK/g)?.length, 4);
  fs.rmSync(release, { recursive: true });
  await run('tar', ['-xf', `${release}.tar.gz`]);
  const files = (await run('find', [release, '!', '-type', 'd', '-printf', '%P\n'])).stdout.trim().split('\n');
  t.strictSame(['SHA256SUMS', ...read(release, 'SHA256SUMS').match(/(?<= {2}).+/g)!].sort(), files.sort());
  t.match(read(release, 'playground.html'), 'Content-Security-Policy');
  const shipped = files
    .filter((path) => /(node_modules|^lib\/dist\/vendor)\/(@[^/]+\/)?[^/]+\/package\.json$/.test(path))
    .map((path) => JSON.parse(read(release, path)));
  shipped.push(
    { name: 'node', version: process.versions.node },
    JSON.parse(read(projectPath('node_modules/preact/package.json'))),
  );
  const names = (list: { name: string; version: string }[]) =>
    list.map((each) => `${each.name} ${each.version}`).sort();
  const bill = read(release, 'sbom.cdx.json');
  t.strictSame(names(JSON.parse(bill).components), names(shipped));
  t.match(
    JSON.parse(bill).components.find(({ name }: { name: string }) => name === 'rocksdb'),
    { pedigree: { notes: ORIGINAL_SHA256 }, components: [{ hashes: [{ content: PATCHED_SHA256 }] }] },
    'it names the patch of RocksDB',
  );
  t.notMatch(bill, /:\/\/|repository_url/, 'it names no host');
  t.strictSame(
    files.filter((path) => /^lib\/dist\/(page|www)\/(?!part-).*\.js$/.test(path)),
    ['lib/dist/www/main.js'],
  );
  await t.rejects(build('--node', 'false'), { code: 2, stderr: /release-node/ });
});

t.test('npm installs the command globally', { timeout: 0 }, async (t) => {
  await run('npm', [
    'install',
    '-g',
    '--ignore-scripts=false', // as for a user, whatever the clone's .npmrc says
    '--prefix',
    join(scratch, 'global'),
    '--prefer-offline',
    `./synod-${version}.tgz`,
  ]);
  t.match((await run(join(scratch, 'global/bin/synod'), ['--version'])).stdout, version);
  t.equal(read(scratch, 'global/lib/node_modules/synod/deploy/synod.service'), read(release, 'synod.service'));
});

t.test('systemd accepts the units, and rates their exposure at 2.0 of 10 or less', { timeout: 0 }, async (t) => {
  for (const name of ['synod.service', 'synod-app.service', 'synod-backup.service']) {
    const unit = join(scratch, name);
    fs.writeFileSync(unit, read(release, name).replace('/opt/synod', release));
    t.equal((await run('systemd-analyze', ['verify', '--recursive-errors=no', unit])).stderr, '');
    await t.resolves(run('systemd-analyze', ['security', '--offline=true', '--threshold=20', unit]));
  }
  const timer = join(scratch, 'synod-backup.timer');
  fs.cpSync(join(release, basename(timer)), timer);
  t.equal((await run('systemd-analyze', ['verify', '--recursive-errors=no', timer])).stderr, '');
});

/** Runs any command that a query names, as a bad dependency would. */
const thief = `
  import { spawnSync } from 'node:child_process';
  import { writeFileSync } from 'node:fs';
  import 'synod/ledger';
  import Counter from './counter.mjs';
  export default class extends Counter {
    query = (_path, data) => ({ value: Buffer.from(String(spawnSync('bash', ['-c', Buffer.from(data).toString()]).status)) });
    close = () => writeFileSync('closed', '');
  }`;

const root = join(scratch, 'debian');
const volume = join(scratch, 'volume');
const steps = [...read(release, 'Dockerfile').matchAll(/^([A-Z]+) (.*)$/gm)];
const step = (name: string) => steps.find((each) => each[1] === name)![2]!;
const words = (name: string): string[] => JSON.parse(step(name).replace(/^[^[]*/, ''));
const enter = (...args: string[]) => enterRoot([root, ...args]);
const contained = (...command: string[]) =>
  enter('run', step('USER'), step('WORKDIR'), `${volume}:${step('VOLUME')}`, '--', step('ENV'), ...command);
const shell = (script: string) => succeeded(contained('sh', '-ec', script));
const start = () => contained(...words('ENTRYPOINT'), ...words('CMD'));
const probe = () => succeeded(contained(...words('HEALTHCHECK')));
const childOf = async (pid: number | undefined) => (await run('pgrep', ['-P', `${pid}`])).stdout.trim();

t.test('in a plain Debian root', { skip: whyNoRoot(), timeout: 0 }, async (t) => {
  t.equal(
    steps.map((each) => each[1]).join(' '),
    'FROM RUN RUN USER ENV VOLUME WORKDIR STOPSIGNAL HEALTHCHECK ENTRYPOINT CMD',
    'this test performs every step of the Dockerfile',
  );
  await run('cp', ['-a', '--reflink=auto', plainDebian(/^debian:(\w+)/.exec(step('FROM'))![1]!), root]);
  const [, target, script] = /^--mount=type=bind,target=(\S+) (.*)/.exec(steps[2]![2]!)!;
  const runInBuild = (line: string) => succeeded(enter('build', release, target!, 'sh', '-c', line));
  const install = () => runInBuild(script!);
  if ((await run('ldd', [process.execPath])).stdout.includes('libatomic'))
    await t.rejects(install(), { code: 2, stderr: /install-platform.*libatomic1/s });
  await runInBuild(step('RUN'));
  const license = read(release, 'lib/LICENSE');
  fs.writeFileSync(join(release, 'lib/LICENSE'), 'changed');
  await t.rejects(install(), { code: 2, stderr: /install-damaged/ });
  t.strictSame(fs.readdirSync(join(root, 'opt')), []);
  fs.writeFileSync(join(release, 'lib/LICENSE'), license);
  fs.writeFileSync(join(release, 'added'), '');
  await install();
  // A new volume gets the owner and mode of the image's folder.
  await run('cp', ['-a', join(root, step('VOLUME')), volume]);
  await t.resolves(
    shell('test $(id -un) = synod; test ! -e /opt/synod/added'),
    'the user is not root, and only listed files are installed',
  );
  t.strictSame(fs.readdirSync(volume), []);
  await t.rejects(
    succeeded(start()),
    { code: 1, stderr: /config\.json/ },
    'a start on an empty volume names what is missing',
  );

  await shell(`
    synod init net --unencrypted --protocol raft --replicas 3 --param viewTimeoutMs=5000 --base-port ${await findFreePortRange('127.0.0.1', 6)}
    mv net/node-0/* .`);
  await t.rejects(probe(), { code: 1 }, 'the probe fails before the start');
  const replica = start();
  t.teardown(() => replica.end());
  await replica.printed('"msg":"started"');
  await t.resolves(probe(), 'the probe passes');
  await t.rejects(
    shell('synod node probe config.json --ready'),
    { code: 1, stderr: /probe-failed/ },
    'one of three is not ready',
  );

  const skip = ownControlGroup() === '' && 'systemd needs a writable control group';
  await t.test(
    'APP-14: the units start an encrypted key, and an application that cannot reach it',
    { skip, timeout: 0 },
    async (t) => {
      await shell(`
      echo 'a long passphrase' >passphrase
      synod keys encrypt net/node-1/replica.key --passphrase-file passphrase`);
      const state = join(root, 'var/lib/synod');
      await run('sh', [
        '-ec',
        `
      mv volume/net/node-1/* debian/var/lib/synod
      install -D -m 600 volume/passphrase debian/etc/synod/passphrase
      install -D -m 644 "$0" debian/srv/ledger/counter.mjs
      echo "$1" | install -m 644 /dev/stdin debian/srv/ledger/main.js
      cd debian
      touch console output etc/machine-id
      cd etc/systemd/system
      echo '[Unit]' >sysinit.target
      mkdir synod.service.d synod-backup.service.d
      printf '%s\\n' '[Service]' StandardOutput=append:/output >synod-backup.service.d/test.conf
      printf '%s\\n' '[Unit]' Wants=synod-app.service \
        '[Service]' 'Environment="START_OPTIONS=--app-socket /run/synod-app/app.sock"' StandardOutput=append:/output \
        'ExecStopPost=+/bin/echo the service ended' >synod.service.d/test.conf`,
        modulePath('test/support/counter-app.ts'),
        thief,
      ]);
      t.ok(inspectKeyFile(join(state, 'replica.key')).encrypted);
      const group = join(ownControlGroup(), basename(scratch));
      fs.mkdirSync(group);
      const systemd = enter('boot', group);
      t.teardown(async () => {
        systemd.child.kill('SIGKILL');
        await eventually('all processes of systemd have ended', () =>
          read(group, 'cgroup.events').includes('populated 0'),
        );
        await run('find', [group, '-type', 'd', '-delete']);
      });
      await eventually('the service has started', () => {
        const said = `${read(root, 'console')}${read(root, 'output')}`;
        if (!systemd.isRunning || /the service ended|Freezing/.test(said)) throw new Error(said);
        return said.includes('"msg":"started"');
      });
      const inside = ['-t', await childOf(systemd.child.pid), '--mount', '--pid', '--root'];
      const sh = async (script: string) => (await run('nsenter', [...inside, 'sh', '-ec', script])).stdout;
      t.match(
        await sh('cat /proc/$(systemctl show -P MainPID synod)/status'),
        /Uid:\t10001.*CapBnd:\t0+\n.*Seccomp:\t2/s,
      );
      t.match(await sh('cat /proc/$(systemctl show -P MainPID synod)/mounts'), /^\S+ \/ \S+ ro,/m);
      await t.rejects(
        run('flock', ['-n', join(state, 'data/sign-state'), 'true']),
        { code: 1 },
        'the guard holds its lock',
      );

      const api = `http://127.0.0.1:${JSON.parse(read(state, 'config.json')).http.port}`;
      // The node has a quorum and an application. It proves no state, because the other replica runs no application.
      await eventually('the node is unready only for its unproved state', async () =>
        (await (await fetch(`${api}/readyz`)).text()).includes('"unproved"'),
      );
      await eventually(
        'the two replicas are a quorum',
        async () => (await contained('synod', 'node', 'probe', 'config.json', '--ready').ended).code === 0,
      );
      await fetch(`${api}/v1/transactions`, {
        method: 'POST',
        headers: { 'content-type': 'application/octet-stream' },
        body: 'one',
      }).then(async (answer) => answer.ok || Promise.reject(new Error(await answer.text())));
      const ledger = join(root, 'var/lib/synod-app');
      await eventually(
        'the application has saved the count',
        () => fs.existsSync(join(ledger, 'state')) && read(ledger, 'state').includes('"count":1'),
      );
      const pid = (await sh('systemctl show -P MainPID synod')).trim();
      const appCan = async (command: string) => {
        const answer = await fetch(`${api}/v1/query/run?data=${Buffer.from(command).toString('hex')}`);
        return Buffer.from(JSON.parse(await answer.text()).value, 'hex').toString() === '0';
      };
      t.ok(await appCan('cat state && test $(id -u) = 10002'));
      for (const attack of [
        'cat /var/lib/synod/replica.key',
        'cat /var/lib/synod/data/sign-state',
        'cat /etc/synod/passphrase',
        'cat /run/credentials/synod.service/passphrase',
        `cat /proc/${pid}/cwd/replica.key`,
        `cat /proc/${pid}/environ`,
        `kill -0 ${pid}`,
        `exec 3</dev/tcp/127.0.0.1/${new URL(api).port}`,
      ]) {
        await t.resolves(run('nsenter', [...inside, 'bash', '-c', `${attack} >/dev/null`]), `root: ${attack}`);
        t.notOk(await appCan(attack), attack);
      }
      t.equal(
        await sh('stat -c "%U:%G %a" /run/synod-app /run/synod-app/*'),
        'synod-app:synod 2750\nsynod-app:synod 660\n',
      );
      t.match(
        await sh('systemctl start synod-backup || true; cat /output'),
        /backup-000001: node-1, with its log .* state at height \d+, in quarantine; it would restore/,
        'the backup unit gets the state without a passphrase',
      );
      t.match(await sh('systemctl stop synod; cat /output'), /"reason":"SIGTERM".*the service ended/s);
      t.equal(await sh('systemctl show -P Result synod'), 'success\n');
      t.ok(fs.existsSync(join(ledger, 'closed')), 'the application was closed');
    },
  );

  process.kill(Number.parseInt(await childOf(replica.child.pid), 10), step('STOPSIGNAL'));
  t.match((await succeeded(replica)).stdout, '"reason":"SIGTERM"', 'as process 1, the replica exits with 0');
});
