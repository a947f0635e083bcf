// The files of a node, as docs/reference/node.md lists them, and the ways in which a test harms them.

import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { filesIn, harms } from '../chaos/damage-net.ts';
import type { Site } from './site.ts';

export const ways = ['lost', 'damaged', 'truncated', 'stale', 'read-only'] as const;
/** An unreadable sector is damage like any other, so only a few cases have that way. It needs the mock disk. */
export type Way = (typeof ways)[number] | 'unreadable';

/**
 * One restart tries all files of a group. A file that detects the loss of another one is in another group.
 * The files of the groups `restored` and `recovered` exist only after a restore, or after a recovery.
 */
export type Group = 'setup' | 'log' | 'restored' | 'recovered';

export interface NodeFile {
  /** The name in the reference. A name that ends with a slash is a folder. */
  readonly name: string;
  readonly group: Group;
  /** True if the file lies beside `data`. */
  readonly isOutside?: true;
  /** A node has this file only at times. If it is absent, a case first writes this path, with nonsense. */
  readonly sample?: string;
  /** An older copy is a rollback that no other file exposes. */
  readonly hidesRollback?: true;
}

export const nodeFiles: readonly NodeFile[] = [
  { name: 'config.json', group: 'setup', isOutside: true, hidesRollback: true },
  { name: 'config.schema.json', group: 'setup', isOutside: true, sample: '' },
  { name: 'config.json.last-error', group: 'setup', isOutside: true, sample: '' },
  { name: 'replica.key', group: 'setup', isOutside: true },
  { name: 'genesis.json', group: 'setup', isOutside: true },
  { name: 'log/segments/', group: 'setup' },
  { name: 'app/', group: 'setup' },
  { name: 'app-certified.json', group: 'setup', hidesRollback: true },
  { name: 'reader.json', group: 'setup' },
  { name: 'notices/', group: 'setup', sample: '0'.repeat(64) },
  { name: 'recorder/', group: 'setup', sample: '1.flight' },
  { name: 'incidents.json', group: 'setup', sample: '' },
  { name: 'last-backup', group: 'setup', sample: '' },
  { name: 'evidence/', group: 'setup', sample: `${'0'.repeat(64)}.witness` },
  { name: 'sign-state', group: 'setup', hidesRollback: true },
  { name: 'epochs', group: 'setup' },
  { name: 'last-write', group: 'setup', sample: '' },
  { name: 'app-durable', group: 'log' },
  { name: 'app-record-exists', group: 'log' },
  { name: 'app-fallback/', group: 'log', sample: 'snapshot.json' },
  { name: 'tokens/', group: 'setup', hidesRollback: true },
  { name: 'damage/', group: 'log', sample: 'log.healed' },
  { name: 'log/', group: 'log' },
  { name: 'sign-state.home', group: 'log' },
  { name: 'scrub-position', group: 'log', sample: '' },
  { name: 'app-download/', group: 'log', sample: '16_0_00_node-0/0' },
  { name: 'fetched-checkpoints/', group: 'log', sample: '16/proof' },
  { name: 'tokens-held', group: 'restored' },
  { name: 'tokens-lost', group: 'restored' },
  { name: 'tokens-restored', group: 'restored' },
  { name: 'app-snapshot/', group: 'restored' },
  { name: 'recoveries', group: 'recovered', isOutside: true },
  { name: 'recoveries.epochs', group: 'recovered', isOutside: true },
  { name: 'recovery-state', group: 'recovered', sample: '' },
  { name: 'recovery-unfinished', group: 'recovered', sample: '' },
];

export const pathOf = ({ name, isOutside }: NodeFile): string => (isOutside ? name : `data/${name}`);

/** Returns the entry for a path in a node's folder. The segments have their own entry within the log. */
export function entryOf(given: string): NodeFile | undefined {
  // A sign-state may also lie beside its key.
  const path = given.replace(/^replica\.key\.(?=sign-state)/, 'data/');
  return nodeFiles.find((each) => (each.name.endsWith('/') ? path.startsWith(pathOf(each)) : path === pathOf(each)));
}

const listFiles = (folder: string, entry: NodeFile): string[] =>
  existsSync(folder) ? filesIn(folder).filter((path) => entryOf(path) === entry) : [];

const harmsByWay: Record<Way, (path: string) => unknown> = {
  lost: (path) => rmSync(path),
  // The older files follow. A tool that puts a file back makes a new one; a case of its own rolls a disk back.
  stale: (path) => rmSync(path),
  truncated: (path) => harms.truncate(path, 0.5),
  'read-only': () => {},
  // The middle of a sign-state is in a part that no slot fills.
  unreadable: (path) => harms.unreadable(path, path.endsWith('sign-state') ? 0 : 0.5),
  damaged(path) {
    const bytes = readFileSync(path);
    // This bit leaves a valid document of another chain.
    const createdAt = path.endsWith('genesis.json') ? bytes.indexOf(',', bytes.indexOf('createdAt')) - 0.5 : null;
    // Each half of a sign-state is a slot. In a config, only the first bit surely does not pass for an edit.
    // The same flip in both halves of FORMAT would name another format.
    const halves = path.endsWith('FORMAT') ? [0] : [0, 0.5];
    for (const at of createdAt === null ? halves : [createdAt / bytes.length]) harms.flip(path, at);
    if (bytes.length === 0) writeFileSync(path, 'nonsense');
  },
};

/** Harms the files of these entries at a stopped node. Returns the names of the entries that the node does not have. */
export function harmFiles(site: Site, node: string, entries: readonly NodeFile[], way: Way): string[] {
  const folder = site.path(node);
  const absent: string[] = [];
  for (const entry of entries) {
    if (listFiles(folder, entry).length === 0 && entry.sample !== undefined) {
      const sample = join(folder, pathOf(entry), entry.sample);
      mkdirSync(dirname(sample), { recursive: true });
      writeFileSync(sample, 'nonsense', { mode: 0o600 });
    }

    const files = listFiles(folder, entry);
    if (files.length === 0) absent.push(entry.name);
    for (const file of files) {
      const before = readFileSync(join(folder, file));
      harmsByWay[way](join(folder, file));
      const now = join(way === 'stale' ? site.olderCopyOf(node) : folder, file);
      if (!existsSync(now) || !readFileSync(now).equals(before)) site.facts.harmed.add(`${node}/${file}`);
    }

    if (way === 'stale')
      for (const file of listFiles(site.olderCopyOf(node), entry))
        cpSync(join(site.olderCopyOf(node), file), join(folder, file));
    if (way === 'lost' && entry.name !== 'log/') rmSync(join(folder, pathOf(entry)), { recursive: true, force: true });
    if (way === 'read-only' && statSync(join(folder, pathOf(entry)), { throwIfNoEntry: false }))
      execFileSync('chmod', ['-R', 'a-w', join(folder, pathOf(entry))]);
  }

  if (way === 'read-only') site.facts.unprivileged.add(node);
  return absent;
}
