// All that the automatic operator understands besides commands. If the program's advice needs another entry here,
// first try to say it with the words that are here already.

import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { readNodeConfig } from '../../../cli/shared/network.ts';
import { setField } from '../../../lab/bench/harness/cluster.ts';
import { eventually } from '../eventually.ts';
import { Verdict } from './judges.ts';
import { type Site, TOKEN } from './site.ts';

/** The situation in which the operator reads one clause of an output. */
export interface Reading {
  readonly site: Site;
  /** The node that the clause is about. */
  readonly node: string;
  readonly clause: string;
  /** The whole output, which names the files. */
  readonly text: string;
}

type Table<Value> = readonly (readonly [RegExp, Value])[];

const isHarmed = ({ site, node }: Reading, file: string): boolean => site.facts.harmed.has(`${node}/${file}`);
const isKeyHarmed = (reading: Reading): boolean => isHarmed(reading, 'replica.key');
const hasBackup = ({ site, node }: Reading): boolean => existsSync(site.backupsOf(node));

function hasReadOnlyFile({ site, node }: Reading): boolean {
  const found = spawnSync('find', [site.path(node, 'data'), '-not', '-perm', '-u+w'], { encoding: 'utf8' });
  return site.facts.readOnlyMounts.has(node) || (site.facts.unprivileged.has(node) && found.stdout !== '');
}

/** A clause that begins with "if" counts only if one of these is true. */
export const conditions: Table<(reading: Reading) => boolean> = [
  [/if the config is lost or damaged/i, (reading) => isHarmed(reading, 'config.json')],
  [/if genesis\.json is lost or has changed/i, (reading) => isHarmed(reading, 'genesis.json')],
  [/if the file `recoveries` is/i, (reading) => isHarmed(reading, 'recoveries')],
  [/key file is (lost or damaged|an older one)/, (reading) => isKeyHarmed(reading) && hasBackup(reading)],
  [/if no backup has the key/i, (reading) => isKeyHarmed(reading) && !hasBackup(reading)],
  [/if both are right/i, (reading) => !isKeyHarmed(reading) && !isHarmed(reading, 'genesis.json')],
  [/if this is a node's own file/i, () => true],
  [/if the node may not write its files/, hasReadOnlyFile],
  [/if it is a token/, ({ text }) => text.includes('(the token ')],
  [/if it is another file/, ({ text }) => !text.includes('(the token ')],
  [/shows unconfirmed tokens/, (reading) => !isHarmed(reading, 'data/tokens-held')],
  [/if neither is so/, (reading) => isHarmed(reading, 'data/tokens-held')],
  [/was moved here, and the replica has not run/, ({ site }) => site.facts.isMoved === true],
  [/members have lost their quorum|several sign-states are lost/, ({ site }) => site.facts.isQuorumLost === true],
  // The operator acts only on a cause that `why` has shown twice.
  [/if this lasts while/, () => true],
  [/if none has, /, ({ site }) => site.facts.onlyCopy !== undefined],
  [/if only a backup has the lost blocks/, ({ site }) => site.facts.onlyCopy === 'backup'],
];

/** The nodes at which a clause is carried out. Without one of these, it is the node that has printed the clause. */
export const scopes: Table<(reading: Reading) => readonly string[]> = [
  [
    /at each member that has lost its directory/i,
    ({ site }) => site.members.filter((each) => !existsSync(site.path(each))),
  ],
  [
    /at each other member that has lost its sign-state/i,
    ({ site }) => [...site.facts.amnesic].filter((each) => existsSync(site.path(each))),
  ],
  [/each new key/, ({ site }) => [...site.facts.amnesic]],
  [/at each node/i, ({ site }) => site.names],
  [/at one member/i, ({ site }) => site.members.slice(-1)],
  [/a quorum of operators/, ({ site }) => site.members.slice(1)],
];

/** The words that stand for a value in a command. */
export const placeholders: Table<(site: Site, node: string) => string | Promise<string>> = [
  [
    /--key NAME=KEY/,
    (site) => [...site.facts.amnesic].map((each) => `--key ${each}=${site.keyFileOf(each)}`).join(' '),
  ],
  [
    /\*\.memory/,
    (site) =>
      readdirSync(site.dir)
        .filter((file) => file.endsWith('.memory'))
        .join(' '),
  ],
  [/\b(CONFIG|NODE)\b/, (site, node) => site.path(node)],
  [/\bNAME\b/, (_, node) => node],
  [/\bBACKUP\b/, (site, node) => site.backupsOf(node)],
  [/\bHASH\b/, (site) => Buffer.from(site.recoveries.at(-1)!).toString('hex')],
  [/\bTOKEN\b/, () => TOKEN],
  [/GENESIS\.json/, (site, node) => site.path(node, 'genesis.json')],
  [/OPERATOR\.key/, (site, node) => site.path('operators', `${node}.key`)],
  [/REPLICA\.key/, (site, node) => site.keyFileOf(node)],
  [/\bHEIGHT\b/, async (site, node) => `${(await eventually(`${node} answers`, () => site.status(node))).height}`],
];

/** A deed that is a string is a step of the operator itself. */
export type Deed =
  'start' | 'backup' | 'watch' | 'again' | 'force' | ((reading: Reading, found: RegExpExecArray) => unknown);

export const deeds: Table<Deed> = [
  [/stop the node/i, ({ site, node }) => site.stop(node)],
  [/\bstart the node/i, 'start'],
  [/do what `synod why` says/i, 'watch'],
  [/run this command again/i, 'again'],
  [/--force writes the recovery anyway/, 'force'],
  [
    /Start them first|Wait until that quarantine has ended/,
    ({ site }) => site.whole(site.members.filter(site.isRunning)),
  ],
  [/make a new backup/, 'backup'],
  [/rename the (sign-state )?file/, (reading) => rename(namedFileOf(reading))],
  [/copy it from the newest backup/, copyFromBackup],
  [/set `key` in (\S+) to (\S+),/, (_, [, config, key]) => setField(config!, 'key', key)],
  [/name (\S+) in `sources` of each member/, ({ site }, [, source]) => addSource(site, source!)],
  [/copy their segments from it to (\S+),/, (reading, [, folder]) => copySegments(reading, folder!)],
  [/Check owner and mode/, (reading) => makeWritable(firstPathIn(reading))],
  [/correct their owner, mode or mount/, allowWriting],
  [/Mount the volume for writing/, ({ site, node }) => site.facts.readOnlyMounts.delete(node)],
  // No advice should say this. The judge of copies needs an operator who would obey.
  [
    /\b(?:delete (\/\S+),|an empty dataDir)/,
    ({ site, node }, [, path]) => rmSync(path ?? site.path(node, 'data'), { recursive: true }),
  ],
];

function firstPathIn({ site, text }: Reading): string {
  const at = text.indexOf(site.dir);
  if (at < 0) throw new Verdict('dead end', `which file? ${text}`);
  return /^[^\s,:')]+/.exec(text.slice(at))![0];
}

/** Returns the file that a clause means: by the clause's own words, or else the one that the output names. */
function namedFileOf(reading: Reading): string {
  const { site, node, clause, text } = reading;
  if (/the config is/.test(clause)) return site.path(node, 'config.json');
  if (/genesis\.json is/.test(clause)) return site.path(node, 'genesis.json');
  if (/key file is/.test(clause)) return site.keyFileOf(node);
  if (/the file `recoveries` is/.test(clause)) return site.path(node, 'recoveries');
  const damaged = /operator's file of \S+ is damaged \((\S+)\)/.exec(text)?.[1];
  return damaged === undefined ? firstPathIn(reading) : site.path(node, damaged);
}

let renamed = 0;

function rename(path: string): void {
  if (existsSync(path)) renameSync(path, `${path}.renamed-${++renamed}`);
}

function copyFromBackup(reading: Reading): void {
  const { site, node } = reading;
  const path = namedFileOf(reading);
  const name = path.endsWith('.key') ? 'replica.key' : basename(path);
  if (reading.clause.includes('keep any old file')) rename(path);
  cpSync(join(site.newestBackupOf(node), name), path);
  site.facts.harmed.delete(`${node}/${name}`);
}

function addSource(site: Site, source: string): void {
  const { host, port } = readNodeConfig(site.path(source)).listen;
  for (const name of site.members)
    setField(site.path(name, 'config.json'), 'sources', { [source]: `ws://${host}:${port}` });
}

function copySegments({ site, node }: Reading, to: string): void {
  const from = join(site.newestBackupOf(node), 'data/log/segments');
  mkdirSync(to, { recursive: true });
  for (const name of readdirSync(from).filter((each) => each.endsWith('.segment'))) {
    rename(join(to, name));
    cpSync(join(from, name), join(to, name));
  }
}

/** A mount of these tests ends only with the node's process. */
async function allowWriting({ site, node }: Reading): Promise<void> {
  makeWritable(site.path(node));
  if (site.facts.readOnlyMounts.delete(node)) await site.stop(node);
}

/** Changes only the named file or folder, and the folder that has it. */
function makeWritable(path: string): void {
  if (existsSync(path)) execFileSync('chmod', ['-R', 'u+w', path]);
  execFileSync('chmod', ['u+w', dirname(path)]);
}
