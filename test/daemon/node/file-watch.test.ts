// The watch of a node's files, over a real log of each engine. e2e/gone-files has the running nodes.

import { cpSync, readdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { dataPaths, type NodeConfig } from '../../../daemon/config.ts';
import { FileWatch } from '../../../daemon/node/file-watch.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { openStore } from '../../../storage/open.ts';
import { backends } from '../../support/backends.ts';
import { eventually } from '../../support/eventually.ts';
import { testdir } from '../../support/testdir.ts';

async function watchNode(t: Test, backend = backends[0]!) {
  const folder = testdir(t, { data: { 'sign-state': '' }, 'next.key.sign-state': '' });
  const dataDir = join(folder, 'data');
  const config = { dataDir, ...dataPaths(dataDir) } as NodeConfig;
  const store = await openStore(config.logDir, { backend });
  const keys = ['replica.key', 'next.key'].map((name) => ({ path: join(folder, name), secret: SecretKey.generate() }));
  const node = { currentKey: 0, findings: 0 };
  const currentKey = () => keys[node.currentKey]!.secret.publicKey;
  const watch = await FileWatch.open({ config, keys, currentKey, healer: node, logger: { error: () => {} } });
  t.teardown(() => store.close().finally(() => watch.close()));
  return { config, folder, node, watch };
}

const remove = (path: string) => rmSync(path, { recursive: true });
const harms = {
  deleted: remove,
  renamed: (path: string) => renameSync(path, `${path}.away`),
  'replaced by a copy': (path: string) => {
    cpSync(path, `${path}.copy`, { recursive: true });
    remove(path);
    cpSync(`${path}.copy`, path, { recursive: true });
  },
  'replaced by a file': (path: string) => {
    remove(path);
    writeFileSync(path, '');
  },
};

for (const backend of backends) {
  for (const part of ['dataDir', 'logDir', 'signState'] as const)
    for (const [way, harm] of Object.entries(harms))
      t.test(`DISK-5: ${part} is ${way}, under ${backend}`, async (t) => {
        const { config, watch } = await watchNode(t, backend);
        watch.assertInPlace();
        harm(config[part]);
        t.throws(() => watch.assertInPlace(), { code: 'storage-gone', fields: { path: config[part] } });
      });

  t.test(`DISK-5: an emptied log has gone, but not a log that lacks one file, under ${backend}`, async (t) => {
    const { config, watch } = await watchNode(t, backend);
    remove(join(config.logDir, 'LOCK'));
    t.doesNotThrow(() => watch.assertInPlace());
    for (const name of readdirSync(config.logDir)) remove(join(config.logDir, name));
    t.throws(() => watch.assertInPlace(), { code: 'storage-gone', fields: { path: config.logDir } });
  });
}

t.test('DISK-5: only the sign-state of the key in use counts, and a link to the same files is no loss', async (t) => {
  const { config, folder, node, watch } = await watchNode(t);
  node.currentKey = 1;
  remove(config.signState);
  harms.renamed(config.logDir);
  symlinkSync(`${config.logDir}.away`, config.logDir);
  t.doesNotThrow(() => watch.assertInPlace());

  remove(join(folder, 'next.key.sign-state'));
  t.throws(() => watch.assertInPlace(), { code: 'storage-gone', fields: { path: /next\.key\.sign-state$/ } });
});

t.test('DISK-5: an idle node notices, and stays stopped when the files return', async (t) => {
  const { config, watch } = await watchNode(t);
  harms.renamed(config.dataDir);
  await eventually('the watch notices', () => watch.gone.aborted);
  renameSync(`${config.dataDir}.away`, config.dataDir);
  t.throws(() => watch.assertInPlace(), { code: 'storage-gone' });
});

t.test('DISK-5: a role that ends for damage does not pass a log that has gone to the repair', async (t) => {
  const { config, node, watch } = await watchNode(t);
  node.findings = 1;
  t.doesNotThrow(() => watch.assertNotGoneAtEnd());
  harms.renamed(config.logDir);
  t.throws(() => watch.assertNotGoneAtEnd(), { code: 'storage-gone' });
});
