// A permissioned network of real processes, run by the commands of docs/manual/access.md.
// Suite: wide.

import { appendFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { writeKeyFile } from '../../../cli/shared/key-files.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { dataPaths } from '../../../daemon/config.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { ChaosStage } from '../../support/chaos/stage.ts';
import { eventually, reportOfWitnesses } from '../../support/eventually.ts';
import { synod } from '../../support/program.ts';

t.setTimeout(0);

t.test('GRANT-1 GRANT-6: grant, revoke offline, end a quarantine, and open the chain', async (t) => {
  const issuer = SecretKey.generate();
  const stage = await ChaosStage.create(t, {
    issuers: [toHex(issuer.publicKey)],
    parameters: { viewTimeoutMs: 5_000, checkpointInterval: 4, window: 2 },
  });
  const cwd = stage.dir;
  await writeKeyFile(join(cwd, 'issuer.key'), issuer, null);
  process.env.SYNOD_TOKEN_FILE = join(cwd, 'tokens');
  for (const { name, http } of stage.network.replicas) {
    const { token } = await new TokenStore(join(cwd, 'net', name, 'data')).create('ops', ['read', 'submit']);
    appendFileSync(join(cwd, 'tokens'), `${http} ${token}\n`, { mode: 0o600 });
  }
  const says = async (line: string, words: RegExp, where = '--network net', env = {}) => {
    const { stdout, stderr } = await synod(`${line} ${where}`.trim().split(' '), { cwd, env });
    if (!t.match(stdout + stderr, words, line)) throw new Error(await reportOfWitnesses());
  };
  await stage.up();
  await says('submit x', /not-granted/);
  await says('grant add net/client.key --key issuer.key --share 7 --until 2999-01-01', /decided at height 1/);
  await stage.allEqual();
  await says('submit x', /height 2/);
  // For a command whose clock is two hours slow, the chain is ahead.
  const slow = { NODE_OPTIONS: '--import=data:text/javascript,Date.now=((now)=>()=>now()-7.2e6)(Date.now)' };
  const dead = `grant add net/client.key --key issuer.key --until ${new Date(Date.now() - 3.6e6).toISOString()}`;
  await says(dead, /ahead of this clock: nothing was submitted \[grant-ended\]/, undefined, slow);
  await says('grant list', /permissioned\n.*\n.*share 7 +until 2999/);
  await says(
    'grant revoke net/client.key --key issuer.key --out r.json',
    /before any later file/,
    '--network net/genesis.json',
  );
  await says('grant submit r.json', /decided at height 3: revoke/);
  await stage.allEqual();
  await says('grant submit r.json', /already decided at height 3/);
  await says('submit x', /not-granted/);

  // [CON-7] One replica does not answer for another.
  const other = `--network net --replica node-1=${stage.network.replicas[0]!.http}`;
  await says('why 1 --json', /"name":"node-1","http":"[^"]+","problem":"other-replica"/, other);
  await says('audit evidence', /node-1: another replica answers/, other);

  const unseen = `${dead} --serial ${Date.now()}`;
  await says(unseen, /decided at height 4, and the client cannot write/, '--network net/genesis.json', slow);

  await stage.kill(['node-3']);
  rmSync(dataPaths(join(cwd, 'net/node-3/data')).signState);
  await says('node repair net/node-3/config.json --readmit --force', /quarantine/, '');
  stage.start('node-3');
  await eventually('node-3 is readmitted', () => stage.counts.has('readmitted'));

  const decide = async (draft: string, epoch: number) => {
    await says(`${draft} --out ${epoch}.json`, /ends epoch/);
    for (const name of stage.names.slice(1))
      await says(`change sign ${epoch}.json --key net/operators/${name}.key`, /signed for/);
    await says(`change submit ${epoch}.json`, new RegExp(`epoch ${epoch} began`), '--network net/node-1', {
      SYNOD_TOKEN_FILE: '',
    });
    await stage.allEqual();
  };
  await decide('change member suspend node-2', 1);
  await says('grant list', /member node-2 is suspended/);
  await says('grant add issuer.key --key issuer.key', /decided at height/, '--network net/genesis.json');

  // One file has several clients. After a run that has submitted only the first, a second run completes the file.
  const [shop, audit] = [SecretKey.generate(), SecretKey.generate()].map(({ publicKey }) => toHex(publicKey));
  await says(`grant add ${shop} ${audit} --name shop --key issuer.key`, /--name once for each client/);
  await says(`grant add ${shop} --name shop ${audit} --name audit --key issuer.key --out two.json`, /shop.*\n.*audit/);
  const [first] = JSON.parse(readFileSync(join(cwd, 'two.json'), 'utf8')).grant;
  writeFileSync(join(cwd, 'first.json'), JSON.stringify({ grant: first }));
  await says('grant submit first.json', /decided at height \d+: grant \w+ \(shop\)/);
  await stage.allEqual();
  await says('grant submit two.json', /^decided at height \d+: grant \w+ \(audit\).*\nalready decided.*\(shop\).*\n$/);
  await says(`grant revoke ${shop} ${audit} --key issuer.key`, new RegExp(`decided.*${shop}\ndecided.*${audit}`));

  await decide('change param issuers none', 2);
  await says('submit x', /height \d+/);
  await says('status', /the chain is open/);

  // The file has room for the first block and a half.
  const follow = (from: number) => `follow --network net/node-0 --from ${from} --to 3 --json`.split(' ');
  const appending = (limit = '') => ({ cwd, through: ['sh', '-c', `${limit}exec "$@" >>ledger`, 'sh'] });
  t.match(await synod(follow(1), appending('ulimit -f 2;')), { code: 1, stderr: /EFBIG.*\[output\]/ });
  t.match(readFileSync(join(cwd, 'ledger'), 'utf8'), /^\{"height":1,.*\}\n$/, 'no half line stays');
  appendFileSync(join(cwd, 'ledger'), '{"height":2,"left by a power loss');
  t.match(await synod(follow(2), appending()), { code: 0 });
  t.match(readFileSync(join(cwd, 'ledger'), 'utf8'), /loss\n\{"height":2,.*\}\n\{"height":3,.*\}\n$/);

  t.same(stage.troubles, []);
});
