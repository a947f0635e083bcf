// The machines of the drill. A host has its own network, files, users and systemd.
// A laptop has a folder, and no network.

import assert from 'node:assert/strict';
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../eventually.ts';
import { ownControlGroup, whyNoRoot } from '../hosts/debian.ts';
import { Program } from '../program.ts';

/** Only a drill that has failed waits this long. */
export const PATIENCE_MS = 240_000;
const PATH = '/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';
export const ENDS_WITH_PARENT = ['--pdeathsig', 'KILL'];
const NODE_FOLDER = '/var/lib/synod';

/** Returns why this machine cannot make hosts, or false if it can. */
export function whyNoHosts(): string | false {
  const network = 'ip link add name hub type bridge && ip link add name one type veth peer name two';
  if (whyNoRoot()) return whyNoRoot();
  if (!fs.existsSync('/usr/lib/systemd/systemd')) return 'the hosts need systemd';
  if (ownControlGroup() === '') return 'systemd needs a writable control group';
  return spawnSync('unshare', ['--net', 'sh', '-c', network]).status !== 0 && 'the hosts need `ip`, and a bridge';
}

/** Runs this program again in an empty network, and returns only there. So the machine's own network is not touched. */
export function enterOwnNetwork(): void {
  if (process.env.IN_OWN_NETWORK !== undefined) return;
  const again = ['unshare', '--net', process.execPath, NO_DEBUGGER, ...process.execArgv, ...process.argv.slice(1)];
  const env = { ...process.env, IN_OWN_NETWORK: '' };
  process.exit(spawnSync('setpriv', [...ENDS_WITH_PARENT, ...again], { env, stdio: 'inherit' }).status ?? 1);
}

const ip = (lines: string[], ...through: string[]) =>
  execFileSync('env', [...through, 'ip', '-batch', '-'], { input: `${lines.join('\n')}\n` });

/** The place of all machines: a folder, a control group, and the network 10.0.0.0/24, which this process is in too. */
export class Site {
  readonly folder: string;
  readonly group: string;
  readonly tell: (text: string) => void;
  readonly hosts = new Set<Host>();
  /** The process of each host, also of one that has failed to boot, and of each service. */
  readonly machines: Program[] = [];

  constructor(folder: string, tell: (text: string) => void) {
    this.folder = folder;
    this.tell = tell;
    this.group = join(ownControlGroup(), basename(folder));
    fs.mkdirSync(this.group);
    const cache = process.env.SYNOD_DRILL_CACHE ?? join(folder, 'cache');
    fs.mkdirSync(cache, { recursive: true });
    fs.chmodSync(cache, 0o1777);
    fs.symlinkSync(cache, join(folder, 'compiled'));
    ip([
      'link set lo up',
      'link add name hub address 02:00:00:00:00:fe up type bridge',
      'address add 10.0.0.254/24 dev hub',
    ]);
  }

  async close(): Promise<void> {
    for (const { child } of this.machines) child.kill('SIGKILL');
    await eventually('all processes have ended', () =>
      fs.readFileSync(join(this.group, 'cgroup.events'), 'utf8').includes('populated 0'),
    );
    execFileSync('find', [this.group, '-type', 'd', '-delete']);
  }
}

export interface Said {
  readonly ok: boolean;
  readonly stdout: string;
  /** Standard output, then standard error. */
  readonly text: string;
}

/** One user's shell in one folder of one machine. */
export class Shell {
  readonly #site: Site;
  readonly #prompt: string;
  readonly #enter: readonly string[];
  /** Returns the path under which this process sees a file. */
  readonly path: (file: string) => string;

  constructor(site: Site, prompt: string, enter: readonly string[], path: (file: string) => string) {
    this.#site = site;
    this.#prompt = prompt;
    this.#enter = enter;
    this.path = path;
  }

  /** Runs a line without a record, with this text as its input. */
  quietly(line: string, input: string | Uint8Array = ''): Promise<Said> {
    const options = { env: { PATH }, timeout: PATIENCE_MS, killSignal: 'SIGKILL' } as const;
    return new Promise((done) =>
      execFile('env', [...this.#enter, 'sh', '-ec', line], options, (error, stdout, stderr) =>
        done({ ok: error === null, stdout, text: stdout + stderr }),
      )
        .stdin!.on('error', () => {})
        .end(input),
    );
  }

  /** Runs a line that may fail. */
  async attempt(line: string): Promise<Said> {
    const said = await this.quietly(line);
    this.#site.tell(`${this.#prompt} ${line}\n${said.text}`.trimEnd().replaceAll('\n', '\n    '));
    return said;
  }

  /** Runs a line that must succeed. */
  async run(line: string): Promise<Said> {
    const said = await this.attempt(line);
    assert(said.ok, `${this.#prompt} ${line}\n${said.text}`);
    return said;
  }

  /** Runs a line that asks the other members for their votes. If they answer too late, the remedy is to repeat it. */
  runWithVotes(line: string): Promise<Said> {
    return eventually(`the members answer ${line}`, async () => {
      const said = await this.attempt(line);
      assert(said.ok || said.text.includes('[votes-unknown]'), said.text);
      return said.ok ? said : null;
    });
  }

  read(file: string): string {
    return fs.readFileSync(this.path(file), 'utf8');
  }

  /** Writes a file as this user would with an editor. */
  async write(file: string, content: string | Uint8Array): Promise<void> {
    const said = await this.quietly(`mkdir -p "$(dirname ${file})"; cat >${file}`, content);
    assert(said.ok, said.text);
  }

  /**
   * Carries a file or a folder to another machine.
   * There it replaces `as`, and belongs to the owner of the shell's folder.
   */
  send(file: string, to: Shell, as = basename(file)): void {
    if (to === this) return;
    const { uid, gid } = fs.statSync(to.path('.'));
    const script = 'umask 022; rm -rf "$1"; mkdir -p "$(dirname "$1")"; cp -a "$0" "$1"; chown -R "$2" "$1"';
    execFileSync('sh', ['-ec', script, this.path(file), to.path(as), `${uid}:${gid}`]);
  }
}

/** Returns the shell of a laptop, which runs `synod` from a release folder. */
export function laptop(
  site: Site,
  name: string,
  release: string,
  passphrase: string,
  { isOnline = false } = {},
): Shell {
  const folder = join(site.folder, `laptop-of-${name}`);
  fs.mkdirSync(folder, { recursive: true });
  const env = [
    `PATH=${release}/bin:${PATH}`,
    `NODE_COMPILE_CACHE=${site.folder}/compiled`,
    `SYNOD_PASSPHRASE=${passphrase}`,
  ];
  const enter = [...(isOnline ? [] : ['unshare', '--net']), 'env', '-C', folder, ...env];
  return new Shell(site, `laptop of ${name}$`, enter, (file) => join(folder, file));
}

export class Host {
  static #booted = 0;
  readonly name: string;
  /** The last part of its address. */
  readonly number: number;
  readonly root: Shell;
  /** The user `synod`, in the replica's folder. It exists after the installation. */
  readonly synod: Shell;
  readonly #site: Site;
  readonly #machine: Program;
  readonly #folder: string;
  readonly #cable: string;

  static async boot(site: Site, name: string, number: number, passphrase: string): Promise<Host> {
    const cable = `cable-${++Host.#booted}`;
    const folder = join(site.folder, `host-on-${cable}`);
    const group = join(site.group, cable);
    fs.mkdirSync(group);
    const unshare = 'unshare --net --mount --propagation private --pid --ipc --uts --kill-child'.split(' ');
    const script = ['sh', projectPath('test/support/drill/boot.sh'), folder, name, group, site.folder];
    const machine = new Program([...ENDS_WITH_PARENT, ...unshare, ...script], { executable: 'setpriv', name });
    site.machines.push(machine);
    await machine.printed(/^\d+\n/);
    const pid = Number.parseInt(machine.stdout, 10);
    // A fixed hardware address lets a new host take the place of an old one at once.
    const card = `name eth0 address 02:00:00:00:00:${number.toString(16).padStart(2, '0')} netns ${pid}`;
    ip([`link add name ${cable} type veth peer ${card}`, `link set ${cable} master hub up`]);
    ip(
      [`address add 10.0.0.${number}/24 dev eth0`, 'link set eth0 up', 'link set lo up'],
      'nsenter',
      '--net',
      `-t${pid}`,
    );
    await eventually(`${name} has booted`, () =>
      fs.existsSync(join(`/proc/${pid}/root`, 'run/systemd/journal/stdout')),
    );
    return new Host({ site, name, number, passphrase, machine, pid, folder, cable });
  }

  private constructor(booted: Booted) {
    const { site, name, pid } = booted;
    this.name = name;
    this.number = booted.number;
    this.#site = site;
    this.#machine = booted.machine;
    this.#folder = booted.folder;
    this.#cable = booted.cable;
    const enter = ['nsenter', `-t${pid}`, '--mount', '--net', '--pid', '--uts', '--ipc', '--root'];
    const env = ['NODE_OPTIONS=--require=/etc/clock.cjs', 'NODE_COMPILE_CACHE=/var/cache'];
    const shell = (prompt: string, folder: string, ...more: string[]) =>
      new Shell(site, prompt, [...enter, 'env', '-C', folder, ...more], (file) =>
        join(`/proc/${pid}/root`, resolve(folder, file)),
      );
    const asSynod = 'setpriv --reuid synod --regid synod --init-groups'.split(' ');
    this.root = shell(`${name}#`, '/');
    this.synod = shell(`${name}$`, NODE_FOLDER, ...env, `SYNOD_PASSPHRASE=${booted.passphrase}`, ...asSynod);
    site.hosts.add(this);
  }

  get ip(): string {
    return `10.0.0.${this.number}`;
  }

  setClockError(ms: number): void {
    const file = this.root.path('/etc/clock-error');
    fs.writeFileSync(`${file}.new`, String(ms), { mode: 0o644 });
    fs.renameSync(`${file}.new`, file);
  }

  /** Drops every packet to and from the host. Its link stays up, so neither side gets an error. */
  cutOff(): void {
    ip([`link set ${this.#cable} nomaster`]);
  }

  reconnect(): void {
    ip([`link set ${this.#cable} master hub`]);
  }

  /** Ends the host and its files. The cable goes first, so no peer learns that its connections have ended. */
  async burn(): Promise<void> {
    ip([`link delete ${this.#cable}`]);
    await this.#machine.end();
    this.#site.hosts.delete(this);
    await fs.promises.rm(this.#folder, { recursive: true, maxRetries: 10 });
  }
}

interface Booted {
  readonly site: Site;
  readonly name: string;
  readonly number: number;
  readonly passphrase: string;
  readonly machine: Program;
  /** Of its systemd, as this process sees it. */
  readonly pid: number;
  readonly folder: string;
  readonly cable: string;
}
