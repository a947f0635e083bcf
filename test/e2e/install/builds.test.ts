// Builds the release twice, once by the steps of its workflow, and compares the builds.
// Then renders its Helm chart. test/containers.ts runs that chart.
// Suite: release.

import { execFile, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { parseAllDocuments } from 'yaml';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { fetchBounded } from '../../../client/net/fetch-bounded.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { PrivateCa } from '../../support/certificates.ts';
import { Program } from '../../support/program.ts';
import { releaseStep } from '../../support/release-workflow.ts';

t.setTimeout(0);

const scratch = fs.mkdtempSync(join(tmpdir(), 'synod-containers-'));
t.teardown(() => fs.rmSync(scratch, { recursive: true }));
const run = async (command: string, ...args: string[]) =>
  (await promisify(execFile)(command, args, { cwd: scratch, timeout: 600_000 })).stdout.trim();
const read = (...path: string[]) => fs.readFileSync(join(...path), 'utf8');
const { version } = JSON.parse(read(projectPath('package.json')));
const runStep = (script: string, cwd: string, tag = `v${version}`) => {
  const env = { ...process.env, RUNNER_TEMP: scratch, GITHUB_REF_NAME: tag, ARCH: process.arch };
  return promisify(execFile)('bash', ['-ec', script], { cwd, env, timeout: 600_000 });
};
await runStep(releaseStep('archive'), projectPath('.'));
const release = fs.realpathSync(join(scratch, 'image'));
const chart = join(release, 'helm');

t.test("the workflow's files pass the check of the guide, and a wrong tag builds nothing", async (t) => {
  const assets = join(scratch, 'assets');
  await runStep(releaseStep('checksums'), assets);
  const check = /^sha256sum --check .*/m.exec(read(projectPath('docs/how-to/install.md')))![0];
  const { stdout } = await runStep(check, assets);
  for (const ending of ['tar.gz', 'cdx.json']) t.match(stdout, `synod-${version}-linux-${process.arch}.${ending}: OK`);
  t.equal(stdout.match(/: OK$/gm)?.length, fs.readdirSync(assets).length - 1, 'every file has a checksum');

  await t.rejects(runStep(releaseStep('archive'), projectPath('.'), 'v99.0.0'), { code: 2, stderr: /release-tag/ });
});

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
    "$1" "$clone/tools/setup.mjs" --build-only
    "$1" "$clone/deploy/release.mjs" second`;
    const second = await run('sh', '-ec', script, projectPath('.'), process.execPath);
    t.equal(read(second, 'SHA256SUMS'), read(release, 'SHA256SUMS'), 'every file');
    t.equal(read(second, '../SHA256SUMS'), read(release, '../SHA256SUMS'), 'the archive and the tarballs');
    const commit = await run('git', '-C', projectPath('.'), 'rev-parse', 'HEAD');
    t.match(await run(join(second, 'bin/synod'), '--version'), `+${commit.slice(0, 12)}`, 'the build names its commit');
  },
);

const noHelm = spawnSync('helm', ['version']).status !== 0 && 'helm is not on PATH';

async function specOf(wanted: string, values: string) {
  const text = await run('helm', 'template', 'north', chart, '--namespace', 'pay', '--set', `image=synod,${values}`);
  const objects = parseAllDocuments(text).map((each) => each.toJS());
  return objects.find(({ kind }) => kind === wanted).spec;
}

const podOf = async (values: string) => (await specOf('StatefulSet', values)).template.spec;

t.test('each release is a job of its own, under names that outlast its pod', { skip: noHelm }, async (t) => {
  for (const [values, job] of [
    ['podMonitor.enabled=true', 'synod-north.pay'],
    ['podMonitor.enabled=true,job=synod-firm', 'synod-firm'],
  ] as const) {
    t.has((await specOf('StatefulSet', values)).template.metadata.labels, { job, instance: 'north.pay' });
    t.has((await specOf('PodMonitor', values)).podMetricsEndpoints[0].relabelings, [
      { targetLabel: 'job', replacement: job },
      { targetLabel: 'instance', replacement: 'north.pay' },
    ]);
  }
  await t.rejects(podOf('job=ledger'), { code: 1, stderr: /job/ });
});

t.test('Helm accepts the chart, and refuses wrong values by name', { skip: noHelm }, async (t) => {
  await t.resolves(run('helm', 'lint', '--strict', chart, '--set', 'image=synod'));
  t.match(read(chart, 'Chart.yaml'), `\nversion: ${JSON.parse(read(projectPath('package.json'))).version}\n`);
  await t.rejects(run('helm', 'template', 'north', chart), { code: 1, stderr: /image: name the image/ });
  await t.rejects(podOf('replicas=2'), { code: 1, stderr: /replicas/ });
  t.match((await podOf('observe=true')).containers, { length: 1, 0: { args: ['start', 'config.json', '--observe'] } });
});

t.test(
  "the chart's observer starts from an empty volume, with TLS and tokens",
  { skip: noHelm, timeout: 0 },
  async (t) => {
    const port = await findFreePortRange('127.0.0.1', 3);
    const ports = `ports.http=${port},ports.metrics=${port + 1},ports.listen=${port + 2}`;
    const pod = await podOf(`observer.genesisConfigMap=genesis,tlsSecret=tls,passphraseSecret=words,${ports}`);
    const [init] = pod.initContainers;
    const [node] = pod.containers;
    t.notOk(
      (await podOf('observer.genesisConfigMap=genesis,maintenance=true')).initContainers,
      'a restore needs no files',
    );

    // Folders stand for the volumes.
    const root = join(scratch, 'pod');
    const volume = join(root, 'var/lib/synod');
    const executable = join(release, 'bin/synod');
    const inPod = (args: string[]) =>
      args.map((arg) => arg.replace(/(^|=)\//, `$1${root}/`).replace('0.0.0.0', '127.0.0.1'));
    for (const { name, mountPath } of init.volumeMounts) {
      t.ok(name === 'node' || pod.volumes.some((each: { name: string }) => each.name === name), name);
      fs.mkdirSync(join(root, mountPath), { recursive: true });
    }
    await run(executable, 'init', join(root, 'etc/synod-genesis'), '--unencrypted');
    fs.writeFileSync(join(root, 'etc/synod/passphrase'), 'a long passphrase', { mode: 0o440 });
    const ca = new PrivateCa(join(root, 'etc/synod-tls'));
    ca.issue('tls', { hosts: 'DNS:north-http' });

    const key = await run(executable, ...inPod(init.args));
    t.equal(await run(executable, ...inPod(init.args)), key, 'the next pod keeps the key');
    const observer = new Program(inPod(node.args), { executable, cwd: volume });
    t.teardown(() => observer.end());
    await observer.printed('observing');

    await t.resolves(run(executable, ...node.livenessProbe.exec.command.slice(1), volume));
    const request = { ca: ca.pem, headers: { host: 'north-http' }, signal: AbortSignal.timeout(60_000) };
    t.match(await fetchBounded(`https://127.0.0.1:${port}/v1/deliver`, request, 1 << 20), { status: 401 });
    t.match(await fetchBounded(`http://127.0.0.1:${port + 1}/metrics`, request, 1 << 20), { status: 200 });

    // HTTP-14: the next pod starts during a renewal, and only its readiness probe fails.
    await observer.end();
    fs.writeFileSync(join(root, 'etc/synod-tls/tls.key'), '');
    await run(executable, ...inPod(init.args));
    const restarted = new Program(inPod(node.args), { executable, cwd: volume });
    t.teardown(() => restarted.end());
    await restarted.printed('observing');
    const probe = (kind: string) => run(executable, ...node[kind].exec.command.slice(1), volume);
    await t.resolves(probe('startupProbe'));
    await t.resolves(probe('livenessProbe'));
    await t.rejects(probe('readinessProbe'), { code: 1, stderr: /refuses every TLS handshake/ });
  },
);
