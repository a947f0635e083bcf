// Builds the release twice, and compares the builds.
// Then starts the containers of its Compose file and of its Helm chart.
// Suite: release, 80 s.

import { execFile, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { parseAllDocuments } from 'yaml';
import { modulePath, projectPath } from '../../../daemon/own-files.ts';
import { type Container, Runtime } from '../../support/hosts/containers.ts';
import { succeeded, whyNoRoot } from '../../support/hosts/debian.ts';

t.setTimeout(0);

const scratch = fs.mkdtempSync(join(tmpdir(), 'synod-containers-'));
t.teardown(() => fs.rmSync(scratch, { recursive: true }));
const run = async (command: string, ...args: string[]) =>
  (await promisify(execFile)(command, args, { cwd: scratch, timeout: 600_000 })).stdout.trim();
const read = (...path: string[]) => fs.readFileSync(join(...path), 'utf8');
const release = await run(process.execPath, projectPath('deploy/release.mjs'), join(scratch, 'first'));
const chart = join(release, 'helm');

const noHistory = !fs.existsSync(projectPath('.git')) && 'this copy has no git history';

t.test(
  'another clone, path, umask, time zone and language give the same bits',
  { skip: noHistory, timeout: 0 },
  async (t) => {
    const script = `
    umask 077
    export TZ=Asia/Kathmandu LC_ALL=tr_TR.UTF-8 clone="$PWD/another clone"
    git clone --quiet --shared --no-checkout "$0" "$clone"
    git -C "$clone" reset --quiet
    (cd "$0" && git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - node_modules) |
      tar -x --touch --no-same-owner --no-same-permissions -C "$clone"
    "$1" "$clone/setup.mjs" --build-only
    "$1" "$clone/deploy/release.mjs" second`;
    const second = await run('sh', '-ec', script, projectPath('.'), process.execPath);
    t.equal(read(second, 'SHA256SUMS'), read(release, 'SHA256SUMS'), 'every file');
    t.equal(read(second, '../SHA256SUMS'), read(release, '../SHA256SUMS'), 'the archive and the tarballs');
    const commit = await run('git', '-C', projectPath('.'), 'rev-parse', 'HEAD');
    t.match(await run(join(second, 'bin/synod'), '--version'), `+${commit.slice(0, 12)}`, 'the build names its commit');
  },
);

const noHelm = spawnSync('helm', ['version']).status !== 0 && 'helm is not on PATH';
// Version 1, which Debian has, calls itself docker-compose.
const noCompose =
  !`${spawnSync('docker-compose', ['version']).stdout}`.startsWith('Docker Compose') &&
  'docker-compose 2 is not on PATH';

interface Pod {
  readonly securityContext: { readonly runAsGroup: number; readonly fsGroup: number };
  readonly volumes: readonly { readonly name: string; readonly secret?: { readonly defaultMode: number } }[];
  readonly containers: readonly ({
    readonly securityContext: { readonly runAsUser: number };
    readonly volumeMounts: readonly { readonly name: string; readonly mountPath: string }[];
    readonly workingDir?: string;
    readonly command?: string[];
    readonly args?: string[];
  } & Record<`${'startup' | 'liveness' | 'readiness'}Probe`, { readonly exec: { readonly command: string[] } }>)[];
}

async function podOf(values: string): Promise<Pod> {
  const text = await run('helm', 'template', 'north', chart, '--set', `image=synod,${values}`);
  const objects = parseAllDocuments(text).map((each) => each.toJS());
  return objects.find(({ kind }) => kind === 'StatefulSet').spec.template.spec;
}

t.test('Helm accepts the chart, and refuses wrong values by name', { skip: noHelm }, async (t) => {
  await t.resolves(run('helm', 'lint', '--strict', chart, '--set', 'image=synod'));
  t.match(read(chart, 'Chart.yaml'), `\nversion: ${JSON.parse(read(projectPath('package.json'))).version}\n`);
  await t.rejects(run('helm', 'template', 'north', chart), { code: 1, stderr: /image: name the image/ });
  await t.rejects(podOf('replicas=2'), { code: 1, stderr: /replicas/ });
  t.match((await podOf('observe=true')).containers, { length: 1, 0: { args: ['start', 'config.json', '--observe'] } });
});

interface Service {
  readonly entrypoint: string[] | null;
  readonly command: string[] | null;
  readonly ports: readonly { readonly target: number }[];
  readonly volumes: readonly { readonly target: string; readonly volume: { readonly subpath?: string } }[];
}

t.test('in a Debian root', { skip: whyNoRoot() || noCompose, timeout: 0 }, async (t) => {
  const text = await run('docker-compose', '--project-directory', release, 'config', '--format', 'json');
  const { init, ...services }: Record<string, Service> = JSON.parse(text.replaceAll('$$', '$')).services;
  const runtime = await Runtime.build(release, scratch, Object.keys(services));
  t.teardown(() => runtime.close());
  // Docker gives a new volume the owner and mode of the image's folder.
  const net = runtime.volume(10_001, 10_001, 0o700);
  const ofService = ({ entrypoint, command, volumes }: Service): Container => ({
    entrypoint,
    args: command,
    mounts: volumes.map(({ target, volume }) => `${join(net, volume.subpath ?? '')}:${target}`),
  });

  await succeeded(runtime.start(ofService(init!)));
  const genesis = read(net, 'net/genesis.json');
  await succeeded(runtime.start(ofService(init!)));
  t.equal(read(net, 'net/genesis.json'), genesis, 'a second `up` keeps the network');
  const replicas = Object.values(services).map(ofService);
  const [first, ...others] = replicas.map((each) => runtime.start(each));
  for (const [name, { ports }] of Object.entries(services))
    t.match(JSON.parse(read(net, 'net', name, 'config.json')).http, { host: '0.0.0.0', port: ports[0]!.target });
  await runtime.passes(replicas[0]!, ['synod', 'probe', '--ready'], [first!, ...others]);
  await t.resolves(runtime.exec(replicas[0]!, 'synod', 'submit', 'hello'), 'the four of Compose order a transaction');

  await t.test(
    'one of them moves into a pod, with an encrypted key and an application',
    { skip: noHelm, timeout: 0 },
    async (t) => {
      await runtime.stop(first!);
      fs.cpSync(modulePath('test/support/counter-app.ts'), join(runtime.root, 'opt/app.mjs'));
      fs.chmodSync(join(runtime.root, 'opt/app.mjs'), 0o644);
      // The pod is ready only if it can prove a state, so a quorum must run the application.
      await Promise.all(others.slice(0, 2).map((each) => runtime.stop(each)));
      for (const each of replicas.slice(1, 3))
        runtime.start({ ...each, args: ['start', 'config.json', '--app', '/opt/app.mjs'] });
      const values = 'passphraseSecret=north,app.module=/opt/app.mjs';
      const [stopped, pod] = await Promise.all([podOf(`${values},maintenance=true`), podOf(values)]);
      const { runAsGroup, fsGroup } = pod.securityContext;
      const folders = new Map<string, string>();
      const folderOf = (name: string) =>
        folders.get(name) ?? folders.set(name, runtime.volume(0, fsGroup, 0o2775)).get(name)!;
      const containersOf = ({ containers }: Pod): Container[] =>
        containers.map(({ securityContext, workingDir, command, args, volumeMounts }) => ({
          user: `${securityContext.runAsUser}:${runAsGroup}`,
          workdir: workingDir,
          entrypoint: command,
          args,
          mounts: volumeMounts.map(({ name, mountPath }) => `${folderOf(name)}:${mountPath}`),
        }));
      const [node, app] = containersOf(pod) as [Container, Container];
      const mode = pod.volumes.find(({ secret }) => secret)!.secret!.defaultMode;
      fs.writeFileSync(join(folderOf('passphrase'), '..data'), 'a long passphrase', { mode });
      fs.symlinkSync('..data', join(folderOf('passphrase'), 'passphrase'));
      for (const name of ['node', 'app']) fs.mkdirSync(join(folderOf(name), 'lost+found'));
      /** Before each start, the kubelet may give the group all rights on the volumes. */
      const applyGroup = () =>
        run(
          'sh',
          '-ec',
          'chgrp -R $0 "$@"; chmod -R g+rwX "$@"; find "$@" -type d -exec chmod g+s {} +',
          `${fsGroup}`,
          folderOf('node'),
          folderOf('app'),
        );

      await t.rejects(
        succeeded(runtime.start(node)),
        { code: 1, stderr: /config\.json/ },
        'an empty volume starts no replica',
      );
      const [idle] = containersOf(stopped) as [Container];
      const waiting = runtime.start(idle);
      await run('sh', '-ec', 'mv "$0"/* "$1"', join(net, 'net/node-0'), folderOf('node'));
      await runtime.exec(idle, 'synod', 'keys', 'encrypt', 'replica.key', '--passphrase-file', '/etc/synod/passphrase');
      await t.resolves(runtime.stop(waiting), 'maintenance ends at the stop signal');

      for (const count of [2, 3]) {
        await applyGroup();
        const running = [node, app].map((each) => runtime.start(each));
        const { startupProbe, livenessProbe, readinessProbe } = pod.containers[0]!;
        for (const { exec } of [startupProbe, readinessProbe, livenessProbe])
          await runtime.passes(node, exec.command, running);
        await runtime.exec(node, 'synod', 'submit', 'again');
        await runtime.passes(app, ['grep', '-r', `"count":${count}`, '.'], running);
        await t.resolves(
          Promise.all(running.map((each) => runtime.stop(each))),
          `start ${count - 1} executes, and stops cleanly`,
        );
      }
      const seen = await runtime.exec(
        app,
        'sh',
        '-c',
        'find / -name replica.key -o -name passphrase -o -name sign-state; true',
      );
      t.equal(seen.stdout, '', 'the application finds no secret');
    },
  );
});
