// A running node follows its config file when that closes the node. test/e2e/own-observer.test.ts has the commands.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { mock } from 'node:test';
import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { Access } from '../../../daemon/access/access.ts';
import { CONFIG_CHECK_MS } from '../../../daemon/access/openness.ts';
import { loadConfig } from '../../../daemon/config.ts';
import type { ReplicaPort } from '../../../daemon/ports.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { testdir } from '../../support/testdir.ts';
import * as fixture from '../../support/wire/fixtures.ts';

const DOCUMENT = {
  genesis: 'genesis.json',
  member: 'own',
  key: 'key',
  dataDir: 'data',
  listen: { host: '127.0.0.1', port: 7000 },
  peers: {},
  http: { host: '127.0.0.1', port: 8000 },
};

t.test('[AUTH-14] a node that was closed while nobody called stays closed after a mistake in its config', async (t) => {
  mock.timers.enable({ apis: ['setInterval'] });
  t.teardown(() => mock.timers.reset());
  const file = join(testdir(t), 'config.json');
  const setReading = (reading: string) => {
    writeFileSync(file, JSON.stringify({ ...DOCUMENT, reading }));
    mock.timers.tick(CONFIG_CHECK_MS);
  };

  setReading('open');
  const config = loadConfig(file);
  if ('refused' in config) throw new Error(`${config.field}: ${config.problem}`);
  const epochs = new EpochChain({ genesis: fixture.genesisWith(), crypto: native });
  const beginRole = () => new Access({ ...config, ownToken: '' }, { document: epochs.last } as ReplicaPort, epochs);
  const access = beginRole();

  setReading('closed');
  setReading('a mistake');
  t.has(access.authorize('read'), { code: 'token-missing' });

  access.close();
  t.has(beginRole().authorize('read'), { code: 'token-missing' }, 'also in its next role');
});
