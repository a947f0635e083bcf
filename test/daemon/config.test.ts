// The JSON Schema that a config names in `$schema` lies beside the config, and agrees with the node.
// Suite: long, every Node, no build.

import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';
import { loadConfig } from '../../daemon/config.ts';
import { editorOf } from '../support/editor.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

const dir = testdir(t);
const run = async (...args: string[]) => t.match(await synod(args, { cwd: dir }), { code: 0 }, args.join(' '));
const read = (file: string) => JSON.parse(readFileSync(file, 'utf8'));
await run('init', 'net', '--unencrypted');
const file = join(dir, 'net/node-0/config.json');
const written = read(file);
const changed = join(dirname(file), 'changed.json');

t.test('an editor and the node accept and refuse the same configs', async (t) => {
  const accepts = editorOf(file);
  const http = (more: object) => ({ http: { ...written.http, ...more } });
  const good: object[] = [
    {},
    { $schema: undefined, log: undefined },
    { http: null, recorderMiB: 0, retainBlocks: 'all' },
    { recorderMiB: 16, retainBlocks: 1024, limits: { clientsMax: 1 } },
    { sources: { near: 'ws://10.0.0.2:7000', far: { url: 'wss://far:7000', publicKey: 'ab'.repeat(32) } } },
    http({ names: ['node-0'], roles: { metrics: { access: 'open', host: '0.0.0.0', port: 9100 } } }),
  ];
  const bad = [
    { $schema: 1 },
    { dataDir: undefined },
    { http: undefined },
    { retainBlock: 2000 },
    { retainBlocks: 1023 },
    { recorderMiB: 15 },
    { member: 'North' },
    { limits: { clientMax: 1 } },
    { log: { level: 'loud' } },
    { listen: { host: '::', port: 65_536 } },
    { peers: { north: 'http://10.0.0.2:7000' } },
    { clients: { shop: 'ab' } },
    http({ roles: { admin: {} } }),
    http({ roles: { metrics: { host: '0.0.0.0' } } }),
  ];
  for (const change of [...good, ...bad]) {
    writeFileSync(changed, JSON.stringify({ ...written, ...change }));
    const isGood = good.includes(change);
    t.same([accepts(read(changed)), !('refused' in loadConfig(changed))], [isGood, isGood], JSON.stringify(change));
  }
});

t.test('the schema follows a config through backup and restore', async (t) => {
  writeFileSync(changed, JSON.stringify({ ...written, $schema: '../node-1/config.schema.json' }));
  await run('backup', changed, '--out', 'far/copy', '--without-log');
  await run('restore', 'far/copy', '--to', 'back', '--force');
  const back = join(dir, 'back/config.json');
  t.ok(editorOf(back)(read(back)));
});
