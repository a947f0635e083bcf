// `npm run test:containers`: types the commands of the pages on Compose and Kubernetes into the real engines.
// It needs root rights, Debian and micromamba, so it runs before a release, and never in CI.

import { cpSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { modulePath } from '../daemon/process/project-files.ts';
import { blocksOf, filled, pages } from './support/drill/pages.ts';
import { buildRelease } from './support/drill/releases.ts';
import { Box, engineScript } from './support/engines/box.ts';
import { whyNoRoot } from './support/hosts/debian.ts';
import { releaseStep } from './support/release-workflow.ts';

if (whyNoRoot()) {
  console.error(`The engines cannot run here: ${whyNoRoot()}.`);
  process.exit(2);
}
t.setTimeout(0);
const scratch = mkdtempSync(join(tmpdir(), 'synod-containers-'));
const box = new Box(scratch);
t.teardown(async () => {
  await box.close();
  rmSync(scratch, { recursive: true });
});
t.before(async () => {
  renameSync(buildRelease(join(scratch, 'build')), join(box.work, 'release'));
  await box.run('dockerd >../dockerd.log 2>&1 &');
  await box.until('docker import ../debian.tar debian:bookworm-slim');
});

t.test('Compose', { timeout: 0 }, async (t) => {
  t.teardown(() => box.run(`${pages.install('docker compose down')} --volumes`));
  const up = pages.install('docker compose up --build --wait');
  const submit = pages.install('docker compose exec node-0 synod submit hello');
  const genesis = 'curl -fsS http://127.0.0.1:8003/v1/genesis';
  await box.run(`${up}\n${submit}`);
  const founded = await box.run(genesis);
  await box.run(`${pages.install('docker compose down')}\n${up}\n${submit}`);
  t.equal(await box.run(genesis), founded, 'new containers keep the network');
  const backUp = pages.install('docker compose exec node-0 synod backup --out backups --keep 3 --check');
  t.match(await box.run(backUp), /blocks 1 to/, 'a backup passes its check');
});

const MEMBERS = ['north', 'south', 'east', 'west'];
const [install, makeKeys, accept, start] = blocksOf('kubernetes', 'sh') as [string, string, string, string];
const everywhere = (script: string) => Promise.all(MEMBERS.map((north) => box.run(filled(script, { north }))));
const atNorth = 'kubectl exec north-0 -c node -- synod';

async function buildImages(): Promise<void> {
  cpSync(modulePath('test/support/counter-app.ts'), join(box.work, 'app/main.js'));
  await box.run(`
    IMAGE=synod:1
    ${releaseStep('image')}
    printf 'FROM synod:1\\nLABEL upgraded=yes' | docker build -t synod:2 -
    printf 'FROM synod:1\\nCOPY --chmod=755 . /opt/ledger' | docker build -t app:1 -f - ../app
    printf 'FROM debian:bookworm-slim\\nCMD ["sleep", "infinity"]' | docker build -t sandbox:1 -
    docker save synod:1 synod:2 app:1 sandbox:1 | ctr -n k8s.io images import -`);
}

async function found(): Promise<void> {
  await box.run('echo a long passphrase >passphrase.txt');
  // Four members share this machine.
  const small = '--set resources.requests.cpu=10m,app.resources.requests.cpu=10m';
  await everywhere(`IMAGE=synod:1 APP_IMAGE=app:1\n${install.trim()} ${small}`);
  await everywhere(`
    kubectl rollout status statefulset north
    OPERATOR=$(synod keys generate north.key --unencrypted)
    ADDRESS=ws://$(kubectl get service north -o 'jsonpath={.spec.clusterIP}'):7000
    ${makeKeys}
    synod genesis sign north.json --key north.key`);
  const shown = await box.run(`
    synod genesis assemble {${MEMBERS}}.json --name pods --open --param viewTimeoutMs=5000 --out genesis.json
    synod genesis show genesis.json`);
  await everywhere(`CHAIN=${/^chain id (\w+)/m.exec(shown)![1]}\n${accept}`);
  await everywhere(start);
}

t.test('Kubernetes', { timeout: 0 }, async (t) => {
  let count = 0;
  const executes = async (when: string) => {
    await box.run('kubectl rollout status statefulset north');
    await box.until(pages.kubernetes('kubectl exec north-0 -c node -- synod why'));
    await box.run(`${atNorth} submit hello --passphrase-file /etc/synod/passphrase`);
    await t.resolves(box.until(`kubectl exec north-0 -c app -- grep -r '"count":${++count}' .`), when);
  };
  await box.run(readFileSync(engineScript('kubernetes'), 'utf8'));
  await buildImages();
  await found();
  await executes('four pods order a transaction');
  await box.run('kubectl delete pod north-0');
  await executes('a deleted pod returns');

  const spec = { accessModes: ['ReadWriteOncePod'], resources: { requests: { storage: '1Gi' } } };
  const claim = { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata: { name: 'backups' }, spec };
  await box.run(`echo '${JSON.stringify(claim)}' | kubectl apply -f -`);
  await box.run('helm upgrade north ./helm --reuse-values --set image=synod:2,backup.claim=backups');
  await executes('an upgraded pod returns');
  await t.resolves(
    box.until(`kubectl logs north-0 -c backup | tee /dev/fd/2 | grep 'would restore'`),
    'a backup is made by itself',
  );
  await t.resolves(box.run(`${atNorth} backup --check /var/backups/synod`), 'and passes a second check');

  const target = '{.status.podIP}:{.metadata.annotations.prometheus\\.io/port}';
  const metrics = await box.run(`curl -fsS "$(kubectl get pod north-0 -o 'jsonpath=${target}')/metrics"`);
  t.match(metrics, /^synod_service/m, 'the annotated port serves the metrics');
  const secrets = 'find /etc /var /run /tmp -name "*.key" -o -name passphrase -o -name sign-state; true';
  t.equal(await box.run(`kubectl exec north-0 -c app -- sh -c '${secrets}'`), '', 'the application finds no secret');
});
