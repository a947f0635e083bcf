// Four firms that run every command of docs/manual/found-a-network.md as printed, on hosts of the drill with a real
// systemd. This file only fills in the page's variables, types the passphrases, and carries the files that the page names.

import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import type { Test } from 'tap';
import { PrivateCa } from '../certificates.ts';
import { Host, laptop, type Said, type Shell, Site } from '../drill/machines.ts';
import { firstRelease } from '../drill/releases.ts';
import { eventually } from '../eventually.ts';
import { type FoundingCommand, foundingCommands, stepCommands, twoHostCommands } from './founding-page.ts';

const NAMES = ['north', 'south', 'east', 'west'];
const GENESIS_FILES = ['genesis.json', 'genesis.parties.json'];

/** The lines of /etc/hosts for all firms. Only north can have a second host. */
export const HOSTS_FILE = [...NAMES, 'north-2'].map((name, index) => `10.0.0.${index + 1} ${name}.example\n`).join('');

export interface Firm {
  readonly name: string;
  readonly host: Host;
  readonly secondHost: Host | null;
  readonly own: Shell;
  /** The page's variables, as far as the firm knows them. */
  readonly values: Record<string, string>;
}

export type Firms = readonly [north: Firm, south: Firm, east: Firm, west: Firm];

/** The variables that a firm copies from the output of a command. */
export const PRINTED_VALUES = {
  OPERATOR: /^(\w+) +operator\.key$/m,
  ISSUER: /^(\w+) +issuer\.key$/m,
  CHAIN: /^chain id (\w+)$/m,
  TOKEN: /^https:\S+ (synod_\w+)$/m,
  CLIENT: /client key is (\w+)/,
  OBSERVER: /observer's key is (\w+)/,
};

export function fill(text: string, { values }: Pick<Firm, 'values'>): string {
  return text.replace('synod-VERSION-linux-x64', values.RELEASE!).replace(/\$([A-Z_]+)/g, (_, name: string) => {
    if (values[name] === undefined) throw new Error(`no earlier step gives $${name}`);
    return values[name];
  });
}

/** Gives each firm what the page's section "Prepare" demands. */
async function prepareFirms(site: Site, hostsOfNorth: 1 | 2): Promise<Firms> {
  const { folder } = await firstRelease(site.folder);
  const RELEASE = basename(folder);
  const archive = `${folder}.tar.gz`;
  execFileSync('tar', ['-cf', archive, '-I', 'gzip -1', '-C', dirname(folder), RELEASE]);
  const ca = new PrivateCa(site.folder);

  const prepareHost = async (name: string, number: number): Promise<Host> => {
    const host = await Host.boot(site, name, number, '');
    const { certFile, keyFile } = ca.issue(name, { hosts: `DNS:${name}.example` });
    const files = { 'tls.crt': certFile, 'tls.key': keyFile, 'ca.crt': ca.file };
    for (const [as, file] of Object.entries(files)) await host.root.write(as, readFileSync(file));
    cpSync(archive, host.root.path(basename(archive)));
    await host.root.quietly('cat >>/etc/hosts', HOSTS_FILE);
    await host.root.run('install -d -m 0755 /mnt /mnt/vault && mount -t tmpfs -o mode=755 tmpfs /mnt/vault');
    return host;
  };

  const firms: Firm[] = [];
  for (const [index, name] of NAMES.entries()) {
    const host = await prepareHost(name, index + 1);
    const secondHost = index === 0 && hostsOfNorth === 2 ? await prepareHost(`${name}-2`, NAMES.length + 1) : null;
    const own = laptop(site, name, join(site.folder, `laptop-of-${name}`, RELEASE), `the keys of ${name}`);
    cpSync(archive, own.path(basename(archive)));

    const names = { HOST: `${name}.example`, ...(secondHost && { SECOND_HOST: `${secondHost.name}.example` }) };
    const values = { RELEASE, NAME: name, ADDRESS: `ws://${host.ip}:7000`, ELSEWHERE: '/mnt/vault/synod', ...names };
    firms.push({ name, host, secondHost, own, values });
  }
  return firms as [Firm, Firm, Firm, Firm];
}

/** Returns the machine of a firm's ledger. To cross the network, the test uses the next firm's host for that. */
export const ledgerMachineOf = (firm: Firm, firms: Firms): Shell =>
  firms[(firms.indexOf(firm) + 1) % firms.length]!.host.root;

/** Carries the files that the page's sentences move before this command. */
function carryFilesFor(line: string, firm: Firm, firms: Firms): void {
  const { host, secondHost, own } = firm;
  const carry = (files: readonly string[], from: Shell, to: Shell) => {
    for (const file of files) from.send(file, to);
  };
  if (line.includes('genesis sign')) carry(['/var/lib/synod/party.json'], host.root, own);
  if (line.includes('genesis assemble'))
    for (const each of firms) cpSync(each.own.path('party.json'), own.path(`${each.name}.json`));
  if (line.includes('genesis show')) for (const shell of [host.root, own]) carry(GENESIS_FILES, firms[0].own, shell);
  if (line.includes('synod observe')) carry([...GENESIS_FILES, 'tokens.json'], host.root, secondHost!.root);
  if (line.includes('token import')) carry(['tokens.json'], host.root, secondHost!.root);
  if (line.includes('grant submit')) carry(['grant.json'], own, host.root);
  if (line.includes('synod verify')) carry(['hello.json'], ledgerMachineOf(firm, firms), own);
}

/** Returns the command with the answers that a person would type at its prompts. */
function withTypedInput(command: string, { name, values }: Firm): string {
  const passphrase = `'the replica of ${name}'`;
  if (command.includes('enable.sh')) return `echo ${passphrase} | ${command}`;
  if (command.includes('token rotate')) return `echo ${values.TOKEN} | ${command}`;
  return /--operator|--init/.test(command) ? `SYNOD_PASSPHRASE=${passphrase} ${command}` : command;
}

/** Runs a command of the page at the place that the page names. The command must succeed. */
export function runCommand({ place, line }: FoundingCommand, firm: Firm, firms: Firms): Promise<Said> {
  carryFilesFor(line, firm, firms);
  const command = fill(line, firm);
  if (/own machine|assembler/.test(place)) return firm.own.run(command);

  const host = place === 'on the second host' ? firm.secondHost! : firm.host;
  const shell = place.includes('ledger') ? ledgerMachineOf(firm, firms) : host.root;
  if (!/^(curl|synod why)/.test(line)) return shell.run(withTypedInput(command, firm));

  // A person is slower than the firm's member, which may learn of a grant or a peer a moment later.
  const attempt = async () => {
    const said = await shell.attempt(command);
    return said.ok && said;
  };
  return eventually(command, attempt, { pauseMs: 2_000 });
}

async function followPage(t: Test, firms: Firms): Promise<void> {
  for (const command of stepCommands) {
    const runners = (command.place.includes('assembler') ? firms.slice(0, 1) : firms).filter(({ secondHost }) =>
      (secondHost === null ? foundingCommands : twoHostCommands).includes(command),
    );
    const runs = runners.map(async (firm) => {
      const { text } = await runCommand(command, firm, firms);
      for (const [name, pattern] of Object.entries(PRINTED_VALUES)) {
        const value = pattern.exec(text)?.[1];
        if (value !== undefined) firm.values[name] ??= value;
      }
      if (/genesis show|enable\.sh/.test(command.line)) t.notMatch(text, /warning|unmatched/);
      if (command.line.includes('synod verify')) t.match(text, /^proved: this transaction of 5 bytes/);
    });
    for (const end of await Promise.allSettled(runs)) if (end.status === 'rejected') throw end.reason;
    if (runners.length > 0) t.pass(command.line);
  }
}

/** Returns the ports on which the host listens, in order. */
export async function listPorts({ root }: Host, { withLoopback = true } = {}): Promise<string[]> {
  const sockets = (await root.quietly('cat /proc/net/tcp /proc/net/tcp6 || true')).stdout;
  const address = withLoopback ? '' : '(?<!0100007F)';
  const listeners = [...sockets.matchAll(new RegExp(`${address}:(\\w{4}) 0+:0000 0A`, 'g'))];
  return listeners.map(([, port]) => `${Number.parseInt(port!, 16)}`).sort();
}

/** Lets the firms follow the page, runs `check`, and removes all machines. The process must be in its own network. */
export async function withFoundedFirms(
  t: Test,
  { hostsOfNorth }: { readonly hostsOfNorth: 1 | 2 },
  check: (site: Site, firms: Firms) => Promise<void>,
): Promise<void> {
  const site = new Site(mkdtempSync(join(tmpdir(), 'synod-recipe-')), console.error);
  try {
    const firms = await prepareFirms(site, hostsOfNorth);
    await followPage(t, firms);
    await check(site, firms);
  } catch (error) {
    for (const { root } of site.hosts) await root.attempt('journalctl --no-pager -o cat -n 30');
    throw error;
  } finally {
    await site.close();
    rmSync(site.folder, { recursive: true });
  }
}
