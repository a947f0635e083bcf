// Other builds of synod, and a network whose members run different ones.

import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Client, connect } from '../../../client/index.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { commitOf } from '../../frozen/releases.ts';
import { eventually } from '../eventually.ts';
import { Program, synod } from '../program.ts';
import { EpochNet } from './epoch-net.ts';

const root = projectPath('.');

/** Returns a patch that gives a constant of `versions.ts` another value. */
export const constant = (name: string, value: number) =>
  ['protocol/base/versions.js', new RegExp(`${name} = \\d+`), `${name} = ${value}`] as const;

/** Copies this build with another version, and returns its main module. Each patch replaces a text in a built file. */
export function patchedBuild(
  directory: string,
  version: string,
  patches: readonly (readonly [file: string, from: RegExp, to: string])[],
): string {
  const filter = (path: string) => !path.endsWith('.map') && path !== join(root, 'dist', 'test');
  cpSync(join(root, 'dist'), join(directory, 'dist'), { recursive: true, filter });
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'));
  writeFileSync(
    join(directory, 'package.json'),
    JSON.stringify({ ...JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')), version }),
  );
  for (const [file, from, to] of patches) {
    const path = join(directory, 'dist', file);
    const text = readFileSync(path, 'utf8');
    if (!from.test(text)) throw new Error(`${file} has no ${from}`);
    writeFileSync(path, text.replace(from, to));
  }
  return join(directory, 'dist/cli/main.js');
}

/**
 * Returns the main module, and builds the release below `builds` if need be. Installs the packages of its own lockfile.
 */
export async function buildRelease(builds: string, release: string): Promise<string> {
  const folder = join(builds, release);
  const main = join(folder, 'dist/cli/main.js');
  if (existsSync(main)) return main;

  const commit = commitOf(release);
  execFileSync('git', ['clone', '--quiet', '--no-checkout', projectPath('.'), folder]);
  execFileSync('git', ['checkout', '--quiet', commit], { cwd: folder });
  const { code, stdout, stderr } = await synod([], { main: join(folder, 'tools/setup.mjs') });
  if (code !== 0) throw new Error(`${commit} does not build: ${stdout}${stderr}`);
  return main;
}

export class MixedNet extends EpochNet {
  readonly names = ['node-0', 'node-1', 'node-2', 'node-3'];
  readonly #all: Program[] = [];

  /** Runs a command of this build, and returns its output. Throws if it fails. */
  async command(main: string, ...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await synod(args, { main, cwd: this.dir });
    if (code !== 0) throw new Error(`synod ${args.join(' ')}: ${code} ${stdout}${stderr}`);
    return stdout;
  }

  /** Stops the member if it runs, and starts it with this build. */
  async run(name: string, main: string, ...args: string[]): Promise<Program> {
    await this.stop(name);
    const node = new Program(['start', join('net', name, 'config.json'), ...args], { main, cwd: this.dir });
    this.nodes.set(name, node);
    this.#all.push(node);
    return node;
  }

  /**
   * Waits until these members are ready at this height, and connected to each other.
   * Throws if one has exited, or at a penalty.
   */
  together(height: number, names = this.names): Promise<true> {
    return eventually(`${names} at height ${height}`, async () => {
      if (this.penalties.length > 0) throw new Error(this.penalties[0]);
      for (const name of names) {
        if (!this.nodes.get(name)!.isRunning) throw new Error(`${name} has ended`);
        const status = await this.status(name);
        if (status?.ready !== true || status.height < height) return false;
        if (status.peers.some((peer) => names.includes(peer.name) && !peer.connected)) return false;
      }
      return true;
    });
  }

  client(): Promise<Client> {
    return connect({
      key: SecretKey.generate(),
      options: { connectTimeoutMs: 60_000 },
      genesis: readFileSync(join(this.dir, 'net', 'genesis.json')),
      replicas: this.names.map((name) => ({ name, url: `ws://127.0.0.1:${this.config(name).listen.port}` })),
    });
  }

  /** The log lines about penalties and refused messages, of every process so far. */
  get penalties(): string[] {
    return this.#all.flatMap(({ stdout }) => stdout.split('\n').filter((line) => /punished|refused a /.test(line)));
  }
}
