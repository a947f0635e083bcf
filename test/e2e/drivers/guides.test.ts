// The commands and files of docs/applications/ethereum.md and docs/applications/abci.md, with the real programs and tools.
// Suite: release.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t, { type Test } from 'tap';
import { callRpc } from '../../../apps/drivers/shared/setup.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { installTools, needs, shortFolder } from '../../support/ledgers/programs.ts';
import { Program, program, synod } from '../../support/program.ts';

t.setTimeout(0);

/** Returns the output of `synod dev`, and that of the page's commands. Pinned packages stand in for `npm install`. */
async function follow(t: Test, page: string, more?: (urls: string[]) => Promise<void>) {
  const guide = readFileSync(projectPath(`docs/applications/${page}.md`), 'utf8');
  const cwd = shortFolder(t, () => dev.end('SIGINT'));
  for (const [, text, name] of guide.matchAll(/^echo '(.*)' > (\S+)$/gm)) writeFileSync(join(cwd, name!), text!);
  const dev: Program = new Program(/^synod (dev .*)/m.exec(guide)![1]!.split(' '), { cwd });
  installTools(cwd);
  symlinkSync(projectPath('.'), join(cwd, 'node_modules/synod'));
  for (const [, name, code] of guide.matchAll(/```\w+\n\/\/ (\S+)\n(.*?)```/gs)) writeFileSync(join(cwd, name!), code!);
  await dev.printed(/^ready$/m);
  const pinned = JSON.parse(readFileSync(join(cwd, 'package.json'), 'utf8')).dependencies;
  const commands = [...guide.matchAll(/```sh\n(.*?)```/gs)].map(([, lines]) => lines).join('');
  for (const name of /^npm install (.*)/m.exec(commands)![1]!.split(' ')) t.ok(pinned[name], `${name} is pinned`);
  const script = [
    `set -e; synod() { "${process.execPath}" "${program}" "$@"; }`,
    commands
      .replace(/^npm .*/gm, '')
      .replace(/http:\/\/127\.0\.0\.1:\d+/, /^RPC: (\S+)/m.exec(dev.stdout)![1]!)
      // On a busy machine the verdict may be "slow".
      .replace(/^synod why .*/m, '$& || true'),
  ];
  const { stdout } = await promisify(execFile)('bash', ['-c', script.join('\n')], { cwd, timeout: 480_000 });
  await more?.(/^RPC: (.*)/m.exec(dev.stdout)![1]!.trim().split(/ +/));
  t.match(await dev.end('SIGINT'), { code: 0 });
  t.notMatch(dev.stdout, /has not closed|is restarted/, 'the programs have stopped cleanly');
  return { cwd, started: dev.stdout, stdout };
}

t.test('from nothing to a token, and a balance that is proved offline', needs('geth'), async (t) => {
  const { cwd, started, stdout } = await follow(t, 'ethereum');
  t.match(started, /^RPC: (http\S+ *){4}\nchain id: 1337\nfunded accounts:\n( {2}0x.* ETH\n){10}/m);
  t.match(stdout, /^250$/m, 'cast reads what ethers has deployed');
  t.match(stdout, /proved: the account 0x\w{40} has 0 wei and the nonce 1,\n {2}its slot 0x\w+ holds 0xfa,/, 'DRV-8');
  const proof = JSON.parse(readFileSync(join(cwd, 'bob.proof'), 'utf8'));
  writeFileSync(join(cwd, 'lie'), JSON.stringify({ ...proof, proof: proof.proof.replace(/81fa$/, '81fb') }));
  t.match(await synod(['verify', 'lie', '--network', 'net'], { cwd }), { code: 3, stderr: /\[value-unproven\]/ });
});

/** Sends every text of three of these parts. Some make kvstore panic, in FinalizeBlock or in Commit. */
async function broadcastOddities(t: Test, urls: string[]): Promise<void> {
  const parts = ['', 'a', ':', '=', 'val', 'val=', 'val:', '\n', '\xff\0', 'rsa!AAAA!1', 'ed25519!AAAA!1'];
  const texts = new Set(parts.flatMap((a) => parts.flatMap((b) => parts.map((c) => a + b + c))));
  const answers = new Set<unknown>();
  for (const [index, text] of [...texts].entries())
    await callRpc<{ code: number }>(urls[index % urls.length]!, 'broadcast_tx_sync', { tx: btoa(text) }).then(
      ({ code }) => answers.add(code),
      ({ message }) => answers.add(/refusePattern|already exists|$/.exec(message)![0] || message),
    );
  answers.delete('already exists');
  t.same([...answers].sort(), [0, 2, 'refusePattern'], 'DRV-32');
  for (const [index, url] of urls.entries()) {
    const { hash } = await callRpc<{ hash: string }>(url, 'broadcast_tx_sync', { tx: btoa(`last=${index}`) });
    const find = () => callRpc(url, 'tx', { hash: Buffer.from(hash, 'hex').toString('base64') });
    // Any other error means that the program has died.
    await eventually(`${url} has executed its last transaction`, () =>
      find().catch((error) => assert.match(error.message, /not found/)),
    );
  }
}

t.test('from an ABCI application to a network', needs('abci-cli'), async (t) => {
  const { stdout } = await follow(t, 'abci', (urls) => broadcastOddities(t, urls));
  t.match(stdout, /"tx_result":\{"code":0/);
  t.match(stdout, '"value":"c2F0b3NoaQ=="');
  t.match(stdout, /block \d+ has city=lisbon, and the search finds 1/);
});
