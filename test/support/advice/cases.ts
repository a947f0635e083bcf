// The bad days of the tests that follow the advice. Each case harms a site, lets a new operator heal it, and leaves it
// sound for the next case.

import { execFileSync } from 'node:child_process';
import { cpSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { Backend } from '../../../storage/engine-location.ts';
import { filesIn, harms } from '../chaos/damage-net.ts';
import { mountMockDisk } from '../chaos/mock-disk.ts';
import { casesOf, runsIn } from '../suite.ts';
import { entryOf, type Group, harmFiles, nodeFiles, type Way, ways } from './files.ts';
import { Operator, type OperatorOptions } from './operator.ts';
import { lacksNamespaces, noFacts, OBSERVER, Site } from './site.ts';

export interface Case {
  /** The nodes that must serve in the end. They are killed before the harm, unless the case `staysUp`. */
  readonly nodes: readonly string[];
  readonly staysUp?: true;
  readonly needsMockDisk?: true;
  /** Runs before the operator looks at the sound files. */
  prepare?(site: Site): unknown;
  harm(site: Site): unknown;
  /** The operator's first command. Default: the usual start. */
  command?(site: Site): string;
}

/** Returns the operator's diary. After a failure, the diary goes into the test's output. @throws Verdict */
export async function runCase(site: Site, each: Case, options?: OperatorOptions): Promise<string> {
  const { nodes } = each;
  site.facts = noFacts();
  await each.prepare?.(site);
  if (!each.staysUp) await site.kill(nodes);
  const operator = new Operator(site, options);
  await each.harm(site);

  const users = nodes.filter((node) => !site.isAuxiliary(node));
  try {
    await operator.heal(nodes, each.command?.(site));
    if (site.facts.isQuorumLost) site.publishRecoveries(nodes[0]!);
    await operator.judgeLosses(users);
    await site.payAndRecord(users[0] ?? 'node-0');
  } catch (error) {
    site.note(operator.diary.join('\n'));
    throw error;
  }

  for (const node of site.facts.unprivileged) execFileSync('chmod', ['-R', 'u+w', site.path(node)]);
  for (const node of nodes) if (!site.acceptsToken(node)) await site.createToken(node).then(() => site.backUp(node));
  return operator.diary.join('\n');
}

/** An observer signs nothing, and an auxiliary has neither old blocks nor an application. */
const mayLack = (site: Site, node: string, name: string): boolean =>
  (node === OBSERVER && /^(app-certified|app-record|sign-state\.home)/.test(name)) ||
  (site.isAuxiliary(node) && /^(app|log\/segments)/.test(name));

function harmGroup(site: Site, node: string, group: Group, way: Way): void {
  const entries = nodeFiles.filter((each) => each.group === group);
  const absent = harmFiles(site, node, entries, way).filter((name) => !mayLack(site, node, name));
  if (absent.length > 0) throw new Error(`${node} has no ${absent}`);
}

export const harmedFiles = (node: string, group: Group, way: Way): Case => ({
  nodes: [node],
  prepare: (site) => group === 'setup' && site.seal(node),
  harm: (site) => harmGroup(site, node, group, way),
});

/** Each file of the group gets a bad sector. With `backend`, the node's log is first converted to that engine. */
export const unreadableFiles = (node: string, group: Group, backend?: Backend): Case => ({
  ...harmedFiles(node, group, 'unreadable'),
  needsMockDisk: true,
  async prepare(site) {
    if (group === 'setup') await site.seal(node);
    if (backend === undefined) return;
    await site.kill([node]);
    await site.useEngine(node, backend);
  },
});

export const lostFile = (node: string, path: string): Case => ({
  nodes: [node],
  harm: (site) => harmFiles(site, node, [entryOf(path)!], 'lost'),
});

/** Replaces the first digit of a recovery's hash. A flipped bit only sometimes leaves hex, which has another error. */
export const changedRecoveryHash = (node: string, to: 'hex' | 'no hex'): Case => ({
  nodes: [node],
  harm(site) {
    const hashes = readFileSync(site.path(node, 'recoveries'), 'utf8');
    const otherDigit = hashes.startsWith('0') ? '1' : '0';
    writeFileSync(site.path(node, 'recoveries'), (to === 'hex' ? otherDigit : 'g') + hashes.slice(1));
    site.facts.harmed.add(`${node}/recoveries`);
  },
});

export const readOnlyMount = (node: string, folder: string): Case => ({
  nodes: [node],
  harm: (site) => site.facts.readOnlyMounts.set(node, site.path(node, folder)),
});

export const damagedWhileRunning = (node: string, names: readonly string[]): Case => ({
  nodes: [node],
  staysUp: true,
  async harm(site) {
    harmFiles(
      site,
      node,
      nodeFiles.filter(({ name }) => names.includes(name)),
      'truncated',
    );
    await site.awaitDamage(node);
  },
});

/** Replaces the node's folder by a copy. If the node `hasRunSince`, the copy lacks its latest votes. */
export const copiedFolder = (node: string, { hasRunSince }: { hasRunSince: boolean }): Case => ({
  nodes: [node],
  async prepare(site) {
    await site.stop(node);
    cpSync(site.path(node), join(site.dir, 'copy'), { recursive: true });
    if (!hasRunSince) return;
    await site.up([node]);
    await site.changeEpoch();
  },
  harm(site) {
    rmSync(site.path(node), { recursive: true });
    renameSync(join(site.dir, 'copy'), site.path(node));
    if (!hasRunSince) site.facts.isMoved = true;
  },
});

/** Writes older bytes into the same files. One member is down meanwhile, so that every certificate shows the rollback. */
export function rolledBackDisk(node: string): Case {
  let snapshot = new Map<string, Buffer>();
  return {
    nodes: [node],
    async prepare(site) {
      await site.stop(node);
      snapshot = new Map(filesIn(site.path(node)).map((file) => [file, readFileSync(site.path(node, file))]));
      await site.up([node]);
      await site.stop('node-2');
      for (let i = 0; i < 4; i++) await site.payAndRecord(node);
    },
    async harm(site) {
      for (const file of filesIn(site.path(node))) if (!snapshot.has(file)) rmSync(site.path(node, file));
      for (const [file, bytes] of snapshot) writeFileSync(site.path(node, file), bytes);
      await site.up(['node-2']);
    },
  };
}

/** Gives the node the log of a rehearsal with the same genesis document and keys. */
export const forkedLog = (node: string): Case => ({
  nodes: [node],
  harm(site) {
    rmSync(site.path(node, 'data/log'), { recursive: true });
    cpSync(site.rehearsalLog, site.path(node, 'data/log'), { recursive: true });
  },
});

const restoreCommand = (site: Site, node: string) => `synod restore ${site.backupsOf(node)} --to ${site.path(node)}`;

export const lostHost = (node: string): Case => ({
  nodes: [node],
  harm: (site) => rmSync(site.path(node), { recursive: true }),
  command: (site) => restoreCommand(site, node),
});

export const harmedAfterRestore = (node: string, way: Way): Case => ({
  nodes: [node],
  async harm(site) {
    rmSync(site.path(node), { recursive: true });
    await site.ok(...restoreCommand(site, node).split(' ').slice(1));
    harmGroup(site, node, 'restored', way);
  },
});

export const lostKeyAndBackups = (node: string): Case => ({
  nodes: [node],
  harm(site) {
    rmSync(site.backupsOf(node), { recursive: true });
    harmFiles(site, node, [entryOf('replica.key')!], 'lost');
    // An operator who has lost a key gives the new one a passphrase.
    site.passphrase = 'correct horse';
  },
});

/** The daily backup is the first to meet an engine that has lost the chain's state. */
export const backupWithoutEngine = (node: string): Case => ({
  nodes: [node],
  harm: (site) => harmFiles(site, node, [entryOf('data/log/')!], 'truncated'),
  command: (site) => site.backupCommand(node),
});

/** The block of the first payment decays at every node, and perhaps in every backup. */
export const lostBlock =
  (onlyCopy: 'backup' | 'none') =>
  (site: Site): Case => ({
    nodes: site.names.filter((name) => !site.isAuxiliary(name)),
    async prepare() {
      for (const name of this.nodes) await site.seal(name);
      if (onlyCopy === 'backup') for (const name of this.nodes) await site.backUp(name);
    },
    harm() {
      site.facts.onlyCopy = onlyCopy;
      if (onlyCopy === 'none') rmSync(join(site.dir, 'backups'), { recursive: true });

      for (const path of filesIn(site.path('.')).filter((file) => file.endsWith('.segment'))) {
        const bytes = readFileSync(site.path(path));
        if (bytes.includes('"k1"')) harms.flip(site.path(path), (bytes.indexOf('"k1"') + 0.5) / bytes.length);
      }
      for (const name of this.nodes) site.start(name);
    },
  });

/** The hosts of these members burn, one block after their backups. */
export const lostQuorum =
  (burnt: readonly string[]) =>
  (site: Site): Case => ({
    nodes: [...burnt, ...site.names.filter((name) => !burnt.includes(name))],
    staysUp: true,
    async prepare() {
      for (const name of burnt) await site.backUp(name);
      await site.payAndRecord('node-0');
    },
    async harm() {
      await site.kill(burnt);
      site.facts.isQuorumLost = true;

      for (const name of burnt) {
        site.facts.amnesic.add(name);
        rmSync(site.path(name), { recursive: true });
      }
    },
    command: () => restoreCommand(site, burnt[0]!),
  });

/** Files that a repair or the operator has set aside, drafts, and the files of a key from `restore --new-key`. */
const LEFTOVER = /\.(aside|renamed|partial)|\.synod-|^new\.key/;

/** The cases of one test file. They share a site, until one fails. */
export class Cases {
  readonly #t: Test;
  readonly #protocol: string;
  readonly #patients: readonly string[];
  #site: Site | undefined;
  #isSound = false;

  constructor(t: Test, protocol: string, patients: readonly string[]) {
    this.#t = t;
    this.#protocol = protocol;
    this.#patients = patients;
  }

  /** Adds a case of the wide run. */
  add(title: string, make: Case | ((site: Site) => Case), skip: string | false = false): void {
    if (runsIn('wide')) this.#add(title, make, skip);
  }

  /** Adds a case whose files the later cases need, in the wide run and in a release. */
  addPrerequisite(title: string, make: (site: Site) => Case): void {
    this.#add(title, make, false);
  }

  /** Adds a case for each way of harm. Truncation is left to a release, because it resembles other damage. */
  addForEachWay(title: string, make: (way: Way) => Case): void {
    for (const way of casesOf(ways, ['lost', 'damaged', 'stale', 'read-only']))
      this.#add(`${title}: ${way}`, make(way), way === 'read-only' && lacksNamespaces);
  }

  /** Adds the cases that every protocol gets: each file and each host of the patients, and an older copy of a member. */
  addCommonCases(): void {
    for (const node of this.#patients)
      for (const group of ['setup', 'log'] as const)
        this.addForEachWay(`${node}, the files of the group ${group}`, (way) => harmedFiles(node, group, way));

    this.add('an older copy of a folder is put back', copiedFolder(this.#patients[0]!, { hasRunSince: true }));
    for (const node of this.#patients) this.add(`${node}: the host is lost`, lostHost(node));
  }

  #add(title: string, make: Case | ((site: Site) => Case), skip: string | false): void {
    this.#t.test(`[DMG-15] ${title}`, { skip }, async (t) => {
      const site = await this.#openSiteUnlessSound();
      const each = typeof make === 'function' ? make(site) : make;
      if (each.needsMockDisk) t.teardown(mountMockDisk());
      this.#isSound = false;
      t.comment(await runCase(site, each));
      this.#isSound = true;

      const strangers = filesIn(site.path(each.nodes[0]!)).filter((file) => !entryOf(file) && !LEFTOVER.test(file));
      t.same(strangers, [], 'every file of the node has its case');
    });
  }

  async #openSiteUnlessSound(): Promise<Site> {
    if (this.#site !== undefined && this.#isSound) return this.#site;
    await this.#site?.kill();
    this.#site = new Site(this.#t);
    await this.#site.open(this.#protocol, this.#patients);
    return this.#site;
  }
}
