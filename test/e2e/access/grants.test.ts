// A closed network of real processes, run by the commands of docs/how-to/access.md.
// Suite: long, 30 s.

import { appendFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { writeKeyFile } from '../../../cli/shared/key-files.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { Tokens } from '../../../daemon/access/tokens.ts';
import { dataPaths } from '../../../daemon/config.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { ChaosStage } from '../../support/chaos/stage.ts';
import { synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('GRANT-1 GRANT-6 GRANT-9: grant, revoke offline, end a quarantine, and open the chain', async (t) => {
  const cwd = testdir(t);
  const issuer = SecretKey.generate();
  await writeKeyFile(join(cwd, 'issuer.key'), issuer, null);
  const stage = await ChaosStage.create({
    directory: join(cwd, 'net'),
    issuers: [toHex(issuer.publicKey)],
    parameters: { viewTimeoutMs: 5_000, checkpointInterval: 4, window: 2 },
  });
  process.env.SYNOD_TOKEN_FILE = join(cwd, 'tokens');
  for (const { name, http } of stage.network.replicas) {
    const { token } = await new Tokens(join(cwd, 'net', name, 'data')).create('ops', ['read', 'submit']);
    appendFileSync(join(cwd, 'tokens'), `${http} ${token}\n`);
  }
  const says = async (line: string, words: RegExp, where = '--network net') => {
    const { stdout, stderr } = await synod(`${line} ${where}`.trim().split(' '), { cwd });
    if (!t.match(stdout + stderr, words, line)) throw new Error(await stage.describe());
  };
  try {
    for (const name of stage.names) stage.start(name);
    await stage.allUp();
    await says('submit x', /not-granted/);
    await says('grant add net/client.key --key issuer.key --share 7 --until 2999-01-01', /decided at height 1/);
    await stage.allEqual();
    await says('submit x', /height 2/);
    await says('grant list', /closed\n.*\n.*share 7 +until 2999/);
    await says(
      'grant revoke net/client.key --key issuer.key --out r.json',
      /before any later file/,
      '--genesis net/genesis.json',
    );
    await says('grant submit r.json', /decided at height 3: revoke/);
    await says('grant submit r.json', /grant-refused/);
    await says('submit x', /not-granted/);

    await stage.kill('node-3');
    rmSync(dataPaths(join(cwd, 'net/node-3/data')).signState);
    await says('repair net/node-3/config.json --readmit --force', /quarantine/, '');
    stage.start('node-3');
    await stage.until('readmitted', () => stage.counts.has('readmitted'));

    await says('param issuers none --out open.json', /ends epoch 0/);
    for (const name of stage.names.slice(1))
      await says(`control sign open.json --key net/operators/${name}.key`, /signed for/);
    await says('control submit open.json', /epoch 1 began/);
    await stage.allEqual();
    await says('submit x', /height \d+/);
    await says('status', /the chain is open/);
    t.same(stage.troubles, []);
  } finally {
    await stage.end();
  }
});
