// Runs every command of docs/how-to/production.md, in the page's order, on a host of the drill with a real systemd.
// If the page shows the output of a block, that block only reads, and is repeated until it prints that output.
// Suite: release, alone.

import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import t, { type Test } from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { enterOwnNetwork, Host, type Shell, Site, whyNoHosts } from '../support/drill/machines.ts';
import { firstRelease } from '../support/drill/releases.ts';
import { eventually } from '../support/eventually.ts';
import { step } from '../support/step.ts';

const skip = whyNoHosts();
if (!skip) enterOwnNetwork();
t.setTimeout(0);

const PASSPHRASE = 'unused, because the lesson has no encrypted key';
const EXAMPLE_FILES = [
  'python/inputs.py',
  'python/ledger.py',
  'python/nodes.py',
  'python/production.py',
  'schema.sql',
  'wallet.py',
  'ledger@.service',
];

const page = readFileSync(projectPath('docs/how-to/production.md'), 'utf8');
const blocks = [...page.matchAll(/```sh\n(.*?)```(?:\n\n```text\n(.*?)```)?/gs)].map(([, commands = '', output]) => ({
  commands,
  output,
}));

/** Returns a pattern for the whole output. An ellipsis stands for any text. */
function patternOf(output: string): RegExp {
  const escaped = output.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&');
  // On a slow machine a sender repeats a batch, and the repeats count as transactions.
  return new RegExp(`^${escaped.replaceAll('…', '.*').replace(/after \d+/g, 'after \\d+')}$`, 's');
}

/** The reader's one shell. It keeps its folder, umask and exports between blocks, and types the passphrase. */
class Terminal {
  readonly #shell: Shell;
  readonly #settings = [`export SYNOD_PASSPHRASE='${PASSPHRASE}'`];

  constructor(shell: Shell) {
    this.#shell = shell;
  }

  /** Runs commands that must succeed. If an output is given, repeats them until they print it. */
  async run(commands: string, output?: string): Promise<void> {
    const script = [...this.#settings, `echo "$SYNOD_PASSPHRASE" | {`, commands, '}'].join('\n');
    this.#settings.push(...(commands.match(/^(cd|umask|export) .*/gm) ?? []));
    if (output === undefined) return void (await this.#shell.run(script));

    const printsOutput = async () => {
      const { ok, stdout } = await this.#shell.attempt(script);
      return ok && patternOf(output).test(stdout);
    };
    await eventually(`${commands} prints ${output}`, printsOutput, { pauseMs: 2_000 });
  }
}

async function prepareHost(site: Site): Promise<Shell> {
  const release = await firstRelease(site.folder);
  const { root } = await Host.boot(site, 'ledger', 1, PASSPHRASE);
  await root.run(`sh /media/${basename(release.folder)}/install.sh`);
  await root.write('/etc/ssl/openssl.cnf', readFileSync('/etc/ssl/openssl.cnf'));

  for (const file of EXAMPLE_FILES) {
    const path = `apps/examples/own-ledger/${file}`;
    await root.write(path, readFileSync(projectPath(path)));
  }
  return root;
}

/** Checks what the page claims without a command. */
async function checkClaims(t: Test, terminal: Terminal): Promise<void> {
  step(t, 'the member serves a renewed certificate');
  await terminal.run(blocks.find(({ commands }) => commands.includes('-CAkey'))!.commands);
  await terminal.run('openssl s_client -connect 127.0.0.1:8100 </dev/null | openssl x509 | cmp - tls.crt', '');

  step(t, 'a killed copy restarts, and ignores a repeated batch, a forged report and replayed reports');
  await terminal.run(`systemctl kill --signal KILL ledger@coins-north
    systemctl stop ledger@coins-west
    read -r url token < coins.token
    curl -fsS -H "Authorization: Bearer $token" "$url/v1/deliver?after=start" |
      jq -r '.transactions[].data | @base64d' | grep '^hash:coins-west' | tac > hostile.txt
    test -s hostile.txt
    echo 'hash:coins-south 9900 ${'0'.repeat(64)} ${'0'.repeat(128)}' >> hostile.txt
    head payments.txt >> hostile.txt
    echo 'alice last bob 7' | python3 wallet.py sign coins >> hostile.txt
    python3 python/production.py send coins < hostile.txt`);
  await terminal.run("sqlite3 -readonly data/coins-north.db 'SELECT balance FROM accounts'", '493\n1507\n');
  await terminal.run('python3 python/production.py check coins-north');
  await terminal.run("sqlite3 -readonly data/coins-north.db 'SELECT copy FROM reports WHERE count < 500'", '');

  step(t, 'a final error stops only the ledger whose token is revoked');
  await terminal.run('synod node token revoke points /var/lib/synod');
  await terminal.run('systemctl is-active ledger@points-north ledger@coins-north', 'failed\nactive\n');
}

t.test("the lesson's commands print what the page shows", { skip, timeout: 0 }, async (t) => {
  const site = new Site(mkdtempSync(join(tmpdir(), 'synod-lesson-')), console.error);
  t.equal(blocks.filter(({ output }) => output).length, page.match(/```text/g)?.length, 'each output has commands');

  try {
    const terminal = new Terminal(await prepareHost(site));
    for (const block of blocks) {
      const stopsServices = block === blocks.at(-1);
      if (stopsServices) await checkClaims(t, terminal);

      await terminal.run(block.commands, block.output);
      t.pass(block.commands.split('\n')[0]!);
    }
  } catch (error) {
    for (const { root } of site.hosts) await root.attempt('journalctl --no-pager -n 60');
    throw error;
  } finally {
    await site.close();
    rmSync(site.folder, { recursive: true });
  }
});
