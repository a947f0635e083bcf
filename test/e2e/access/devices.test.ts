// A founding, a change of members and a theft, with keys that exist only in devices.
// The recipes are those of docs/how-to/sign-in-a-device.md and end-a-takeover.md.
// Suite: release.

import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import t from 'tap';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { blocksOf } from '../../support/drill/pages.ts';
import { eventually } from '../../support/eventually.ts';
import { succeeded } from '../../support/hosts/debian.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { shortFolder } from '../../support/ledgers/programs.ts';
import { Program, program } from '../../support/program.ts';

const missing = ['softhsm2-util', 'pkcs11-tool', 'ssh-agent', 'vault'].find(
  (name) => spawnSync('sh', ['-c', `command -v ${name}`]).status !== 0,
);
const [sshKey, pkcsKey, pkcsSign, vaultKey, vaultSign] = blocksOf('device', 'sh');
const MEMBERS = ['north', 'south', 'east', 'west'];
t.setTimeout(0);

t.test(
  '[KEY-5] no authority is in a file',
  { skip: missing ? `${missing} is not on PATH` : false, timeout: 0 },
  async (t) => {
    const services: Program[] = [];
    const cwd = shortFolder(t, async () => void (await Promise.all(services.map((each) => each.end()))));
    const net = new EpochNet(t, cwd);
    const port = await findFreePortRange('127.0.0.1', 12);
    const env = {
      HOME: cwd,
      SOFTHSM2_CONF: join(cwd, 'softhsm.conf'),
      MODULE: '/usr/lib/softhsm/libsofthsm2.so',
      PIN: '123456',
      SSH_AUTH_SOCK: join(cwd, 'agent'),
      VAULT_ADDR: `http://127.0.0.1:${port + 10}`,
      OTHER: `north=ws://127.0.0.1:${port}`,
    };
    const synod = `synod() { '${process.execPath}' '${program}' "$@"; }`;
    const launch = (script: string) => new Program(['-ec', `${synod}\n${script}`], { executable: 'bash', cwd, env });
    const run = async (script: string) => (await succeeded(launch(script))).stdout.trim();
    for (const folder of ['hsm', 'net']) mkdirSync(join(cwd, folder));
    writeFileSync(env.SOFTHSM2_CONF, `directories.tokendir = ${cwd}/hsm\n`);
    writeFileSync(join(cwd, 'sign'), pkcsSign!, { mode: 0o700 });
    writeFileSync(join(cwd, 'vault-sign'), vaultSign!, { mode: 0o700 });
    services.push(launch(`exec vault server -dev -dev-listen-address=127.0.0.1:${port + 10}`));
    services.push(launch('exec ssh-agent -D -a "$SSH_AUTH_SOCK"'));
    await Promise.all([services[0]!.printed('Root Token'), services[1]!.printed('Agent pid')]);
    const issuer = await run(vaultKey!);
    await run(`${sshKey!.replace('-f', "-N '' -f")}rm operator`);

    const operators = new Map<string, string>();
    const as = (name: string, script: string) =>
      run(`export TOKEN=${name}\n${script.replace('operator.key', `${operators.get(name)} --sign-with ./sign`)}`);
    for (const [index, name] of MEMBERS.entries()) {
      await run(`softhsm2-util --init-token --free --label ${name} --pin $PIN --so-pin $PIN`);
      operators.set(name, await as(name, pkcsKey!));
      const party = `--party ${name} --address ws://127.0.0.1:${port + index} --operator ${operators.get(name)}`;
      await run(`synod keys generate net/${name} ${party} --unencrypted; cp net/${name}/party.json ${name}.json`);
      await as(name, `synod genesis sign ${name}.json --key operator.key`);
    }
    const shown = await run(`
    synod genesis assemble {${MEMBERS}}.json --name harbour --issuer ${issuer} --issuer operator.pub \
      --param viewTimeoutMs=3000 --out genesis.json
    synod genesis show genesis.json`);
    const configOf = (index: number) =>
      `genesis.json --chain ${/^chain id (\w+)/m.exec(shown)![1]} --listen 127.0.0.1:${port + index} --http 127.0.0.1:${port + 5 + index}`;
    for (const [index, name] of MEMBERS.entries()) {
      await run(`synod genesis accept ${configOf(index)} --party net/${name}`);
      net.start(name);
    }
    const passes = (line: string) => eventually(line, async () => (await launch(line).ended).code === 0);
    await passes('synod why --network net/north');

    const grant = `synod grant add net/north/client.key --key ${issuer}`;
    for (const wrong of ['./sign', 'ssh-agent', 'true', 'false', 'yes', './absent'])
      await t.rejects(as('north', `${grant} --sign-with ${wrong} --out no.json`), { message: /\[key-device\]/ }, wrong);
    t.notOk(existsSync(join(cwd, 'no.json')));
    await t.resolves(run(`${grant} --sign-with ./vault-sign; synod submit hello --network net/north`), 'Vault grants');

    const signed = async (draft: string, file: string) => {
      await run(`synod ${draft} --replica $OTHER --out ${file}`);
      for (const name of MEMBERS.slice(0, 3))
        await as(name, `synod change sign ${file} --replica $OTHER --key operator.key`);
    };
    await signed('change member suspend south', 'suspend.json');
    t.match(await run('synod change submit suspend.json'), 'epoch 1 began');
    t.match(
      await as('west', `mkdir laptop; cp genesis.json sign laptop; cd laptop\n${blocksOf('takeover', 'sh')[0]}`),
      'epoch 2 began',
      'one operator, in a new epoch',
    );
    await t.rejects(run('synod audit export --key net/west/replica.key --out loot'), { message: /read-refused/ });

    const address = `ws://127.0.0.1:${port + 4}`;
    await run(`
    synod genesis join ${configOf(4)} --to net/clean --name west --address ${address} --unencrypted
    synod grant add net/clean/replica.key --key operator.pub --sign-with ssh-agent`);
    net.start('clean', '--observe');
    await passes('synod node probe net/clean --ready 2>&1 | grep tokens');
    await run('synod node token export net/north | synod node token import net/clean');
    await signed('change member rotate west --key net/clean/replica.key', 'rotate.json');
    await run(
      'synod change member promote rotate.json --key net/clean/replica.key --at 1; synod change submit rotate.json',
    );
    await signed(`change member address west ${address}`, 'move.json');
    await run('synod change submit move.json');
    await t.resolves(passes('synod why --network net/clean'), 'the clean host is a member');
    const files = readdirSync(cwd, { recursive: true, encoding: 'utf8' }).filter((path) => path.endsWith('.key'));
    t.strictSame([...new Set(files.map((path) => basename(path)))].sort(), ['client.key', 'replica.key']);
  },
);
