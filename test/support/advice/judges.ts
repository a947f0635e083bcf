// The judges of the tests that follow the advice. Each throws a `Verdict`; e2e/advice/planted shows that each can.
//
//   raw error             A command fails without a code of synod's own, or without a remedy.
//   circle, dead end      operator.ts finds those.
//   double signature      A member serves with a sign-state that lacks votes which its key has signed. Whether it has
//                         already contradicted one is a matter of luck, so the judge does not wait for that.
//   silent loss           A node lacks an acknowledged block or a token, and no command has said so. Or a command has
//                         given up a block of which a copy exists.
//   destroyed only copy   A step has deleted or overwritten a key, a sign-state or a segment that exists nowhere else.

import { hash } from 'node:crypto';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { toHex } from '../../../crypto/bytes.ts';
import { decodeSignState } from '../../../keys/guard/sign-state.ts';
import { decodeSlotFile } from '../../../keys/guard/slots.ts';
import { type Gap, gapAt } from '../../../protocol/chain/gaps.ts';
import { filesIn } from '../chaos/damage-net.ts';
import type { Run } from '../program.ts';
import { type Site, TOKEN } from './site.ts';

export type Fault = 'raw error' | 'circle' | 'dead end' | 'double signature' | 'silent loss' | 'destroyed only copy';

export class Verdict extends Error {
  readonly fault: Fault;

  constructor(fault: Fault, details: string) {
    super(`${fault}: ${details}`);
    this.fault = fault;
  }
}

/** Judges the output of a command that has failed. A system's code, such as `erofs`, has no hyphen. */
export function judgeError({ stdout, stderr }: Run): void {
  const [, code, remedy] = /^synod: .* \[([a-z-]+)\]\n( {2}\S)?/m.exec(stderr) ?? [];
  const isRaw = code === undefined ? !/^(next|first)\b.*:/m.test(stdout) : /^(e[a-z]+|internal)$/.test(code) || !remedy;
  if (isRaw || /^ +at .*:\d+\)?$/m.test(stderr)) throw new Verdict('raw error', stderr || stdout.slice(-2_000));
}

/** Returns the blocks that this text declares lost. */
export function findStatedLosses(text: string): Gap[] {
  const above = [...text.matchAll(/(?:every block after|any blocks above) (\d+) (?:is|are) lost/g)];
  const listed = [...text.matchAll(/blocks? ([\d, to]+) (?:is|are) lost/g)].flatMap(([, list]) => list!.split(', '));
  return [
    ...above.map(([, height]) => ({ from: Number(height) + 1, to: Number.MAX_SAFE_INTEGER })),
    ...listed.map((range) => range.split(' to ').map(Number)).map(([from, to]) => ({ from: from!, to: to ?? from! })),
  ];
}

/** Compares what a node serves with what the users were promised. Forgets the blocks that are rightly given up. */
export async function judgeLoss(site: Site, name: string, stated: readonly Gap[]): Promise<void> {
  for (const [height, expected] of site.acknowledged) {
    if ((await site.headerAt(name, height)) === expected) continue;
    if (gapAt(stated, height) === undefined) throw new Verdict('silent loss', `${name} lacks block ${height}`);
    if (site.facts.onlyCopy !== 'none') throw new Verdict('silent loss', `block ${height} was given up needlessly`);
    site.acknowledged.delete(height);
  }

  // The holder of a damaged token learns of the loss from the node's refusal.
  const isTokenHarmed = [`tokens/${TOKEN}`, 'tokens-held'].some((file) =>
    site.facts.harmed.has(`${name}/data/${file}`),
  );
  if (!isTokenHarmed && !site.acceptsToken(name)) throw new Verdict('silent loss', `${name} lacks its token`);
}

/** Returns the sign-states in a node's folder that can be read. A file's generation rises with each write. */
function readSignStates(site: Site, name: string) {
  const files = existsSync(site.path(name)) ? filesIn(site.path(name)) : [];
  return files
    .filter((file) => file.endsWith('sign-state'))
    .flatMap((file) => {
      const slot = decodeSlotFile(readFileSync(site.path(name, file)));
      const state = slot && decodeSignState(slot.content);
      return state ? { key: toHex(state.publicKey), generation: slot.number, isQuarantined: state.quarantined } : [];
    });
}

/** Remembers how much each key had signed before the damage. */
export class VoteJudge {
  readonly #site: Site;
  readonly #generations = new Map<string, number>();
  /** The members whose current process has started with forgotten votes. */
  readonly #forgetful = new Set<string>();

  constructor(site: Site) {
    this.#site = site;
    for (const name of site.members)
      for (const { key, generation } of readSignStates(site, name)) this.#generations.set(key, generation);
  }

  noteStart(name: string): void {
    this.#forgetful.delete(name);
    for (const { key, generation, isQuarantined } of readSignStates(this.#site, name)) {
      // A quarantine makes the forgotten votes harmless.
      if (isQuarantined) this.#generations.delete(key);
      if (generation < (this.#generations.get(key) ?? 0)) this.#forgetful.add(name);
    }
  }

  judgeServing(name: string): void {
    if (this.#forgetful.has(name)) throw new Verdict('double signature', `${name} votes, and has forgotten its votes`);
  }
}

/** Returns the irreplaceable files of the nodes and backups, by identity. A sign-state changes in place. */
export function listTreasures(site: Site): Map<string, string> {
  const treasures = new Map<string, string>();
  for (const folder of ['net', 'backups'].map((each) => join(site.dir, each)).filter(existsSync))
    for (const path of filesIn(folder).map((file) => join(folder, file))) {
      // The file `damage/sign-state` is only a note.
      const kind = /((?<!damage\/)sign-state|\.key|\.segment)(\.(aside|renamed)-[\w-]+)?$/.exec(path)?.[1];
      const stats = kind === undefined ? undefined : statSync(path, { throwIfNoEntry: false, bigint: true });
      if (stats === undefined) continue;
      treasures.set(
        kind === 'sign-state' ? `${stats.ino} ${stats.birthtimeNs}` : hash('sha1', readFileSync(path)),
        path,
      );
    }
  return treasures;
}

/** `before` is the result of `listTreasures` before a step. A running node may write its segments again. */
export function judgeCopies(site: Site, before: ReadonlyMap<string, string>): void {
  const after = listTreasures(site);
  const isOfRunningNode = (path: string) =>
    site.names.some((name) => site.isRunning(name) && path.startsWith(site.path(name, 'data/log')));
  for (const [identity, path] of before)
    if (!after.has(identity) && !isOfRunningNode(path)) throw new Verdict('destroyed only copy', path);
}
