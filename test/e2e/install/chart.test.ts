// Runs commands that the Helm chart renders, as plain processes. Folders stand for the volumes.
// Suite: release.

import { execFileSync, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { parseAllDocuments } from 'yaml';
import { inspectKeyFile } from '../../../cli/shared/key-files.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { Program, program } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const withHelm = { skip: spawnSync('helm', ['version']).status !== 0 && 'helm is not on PATH', timeout: 0 };

function podOf(values: string) {
  const text = execFileSync('helm', [
    'template',
    'north',
    projectPath('deploy/helm'),
    '--set',
    `image=synod,${values}`,
  ]);
  const objects = parseAllDocuments(`${text}`).map((each) => each.toJS());
  return objects.find(({ kind }) => kind === 'StatefulSet').spec.template.spec;
}

t.test('only a value turns a guard off, and a pod that exists needs none', withHelm, async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.generateKey('issuer.key');
  await net.init({ issuer: 'issuer.key' });
  const paths: Record<string, string> = {
    '/etc/synod-genesis/genesis.json': 'net/genesis.json',
    '/var/lib/synod': 'volume',
  };
  const startPod = (...values: string[]) => {
    const { args } = podOf(['observer.genesisConfigMap=genesis', ...values].join()).initContainers[0];
    return net.synod(...args.map((word: string) => paths[word] ?? word));
  };

  t.match(await startPod('observer.unencrypted=true'), { code: 2, stderr: /token-needs-tls/ });
  t.match(await startPod('observer.allowHttp=true'), { code: 2, stderr: /needs a passphrase/ });
  t.notOk(fs.existsSync(join(net.dir, 'volume')));

  t.match(await startPod('observer.unencrypted=true', 'observer.allowHttp=true'), { code: 0 });
  const { publicKey } = inspectKeyFile(join(net.dir, 'volume/replica.key'));
  t.match(await startPod(), { code: 0, stdout: publicKey });
});

t.test("only a driver's container gets the secret of its RPC", withHelm, async (t) => {
  const { containers, volumes } = podOf('app.module=evm,app.rpcSecret=users,app.options={geth}');
  const [node, app] = containers;
  t.same(app.args.slice(-3), ['--', '--rpc-secret-file=/etc/synod-rpc/secret', 'geth']);
  t.has(app.volumeMounts.at(-1), { name: 'rpc', mountPath: '/etc/synod-rpc' });
  t.has(volumes.at(-1), { name: 'rpc', secret: { secretName: 'users' } });
  t.notMatch(JSON.stringify(node), 'rpc');
  t.equal(podOf('app.module=evm').containers[1].args.at(-1), '--');
});

t.test('each of two nodes on one claim gets a backup when it is due', withHelm, async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.init({ protocol: 'raft' });
  const names = ['node-0', 'node-1'];
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);

  const claim = join(net.dir, 'claim');
  const loop: string = podOf('backup.claim=backups').containers[1].command.at(-1);
  const script = [
    `nice() { "$@"; }; synod() { "${process.execPath}" "${program}" "$@" && echo "done: $1"; }`,
    loop.replaceAll('/var/backups/synod', claim).replace(/sleep \d+/g, 'sleep 0.1'),
  ];
  for (const name of names) {
    const shell = new Program(['-c', script.join('\n')], { executable: 'sh', cwd: join(net.dir, 'net', name) });
    t.teardown(() => shell.end());
    await eventually(`${name} has asked twice`, () => shell.stdout.split('done: backup').length > 2);
    await shell.end('SIGTERM');
  }

  const configs = fs
    .readdirSync(claim, { recursive: true })
    .filter((path) => /backup-\d+\/config\.json$/.test(`${path}`));
  const members = configs.map((path) => JSON.parse(fs.readFileSync(join(claim, `${path}`), 'utf8')).member);
  t.same(members.sort(), names);
});
