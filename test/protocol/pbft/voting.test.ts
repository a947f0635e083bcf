// The boundary around the voting state (GEN-4): other modules cannot write the state, and voting.ts refuses a step
// whose condition does not hold.

import { readFileSync } from 'node:fs';
import t from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { hasBudgetOrSchedule } from '../../../protocol/engine/budget.ts';
import type { Extension } from '../../../protocol/engine/chain-state.ts';
import type { MempoolHost } from '../../../protocol/engine/mempool.ts';
import { accept, acceptBlock, proposeBlock } from '../../../protocol/pbft/chain.ts';
import type { batchesOf } from '../../../protocol/pbft/lanes.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import * as voting from '../../../protocol/pbft/voting.ts';
import { asking, catchUp, enter, nonce, quarantined, replica, rivals, votes } from '../../support/core/pbft-kit.ts';
import { history, proposal, type Solo, said, viewChange, vote } from '../../support/core/solo.ts';
import { type Source, sourceOf, sources } from '../../support/sources.ts';

/** Never runs. If the compiler accepts one of these writes, the build fails on the unused directive above it. */
export function forbiddenWrites(
  lanes: Parameters<typeof batchesOf>[0],
  budget: Parameters<typeof hasBudgetOrSchedule>[0],
  mempool: MempoolHost,
  { certificate, extension, block }: { certificate: Certificate; extension: Extension; block: Block },
): void {
  const { view, out, quarantine, self } = lanes;
  const { height, hash } = certificate;

  // @ts-expect-error the lock
  lanes.prepared = certificate;
  // @ts-expect-error the lock in the guard's file
  out.lock = certificate;
  // @ts-expect-error the highest commit certificate
  lanes.headCertificate = certificate;
  // @ts-expect-error the accepted chain
  lanes.chain = [];
  // @ts-expect-error the accepted chain
  lanes.chain.push(extension);
  // @ts-expect-error the log tree of an accepted block
  lanes.chain[0]?.frontier.append(hash);
  // @ts-expect-error the blocks on the way to a certificate
  lanes.known.clear();

  // @ts-expect-error the view
  lanes.view = view;
  // @ts-expect-error the view's number
  view.number = asView(1);
  // @ts-expect-error the view's base
  view.base = null;
  // @ts-expect-error the right to propose
  view.leading = true;
  // @ts-expect-error the mark of a second chain
  view.contradicted = false;
  // @ts-expect-error the peers' view-changes
  lanes.viewChanges.delete(self);

  // @ts-expect-error the counted votes
  view.votes.add('commit', height, hash, self, hash);
  // @ts-expect-error the pledged commits
  view.commitPledged.clear();
  // @ts-expect-error a vote
  out.pledge(vote('commit', block));
  // @ts-expect-error a proposal, which counts as a vote
  out.sendTo('all', proposal(block));
  // @ts-expect-error a proposal, which counts as a vote
  out.send.push({ to: 'all', message: proposal(block) });
  // @ts-expect-error the log
  out.records.length = 0;

  // @ts-expect-error the quarantine
  lanes.quarantine = null;
  // @ts-expect-error the answers that end the quarantine
  quarantine?.answered.add(self);
  // @ts-expect-error the silence of the quarantine
  out.muted = false;
  // @ts-expect-error the bounds on this key's signatures
  lanes.ownSignatures.givenUp = 9;

  // @ts-expect-error the decided chain
  lanes.chainState.apply(extension);
  // @ts-expect-error the decided chain
  budget.chainState.apply(extension);
  // @ts-expect-error the decided chain
  mempool.chainState.apply(extension);
  // @ts-expect-error a vote
  budget.out.pledge(vote('commit', block));
}

const stateOf = (solo: Solo): PbftState => Reflect.get(solo.core, 's');

/** Returns a follower that has pledged its commit for one block. */
function committed(): { solo: Solo; block: Block } {
  const solo = replica();
  const block = solo.block();
  solo.hear(0, proposal(block));
  solo.all(...votes('prepare', block));
  return { solo, block };
}

/** Returns a follower that asks for view 1, together with the given peers. */
function changing(peers: number[] = []): Solo {
  const solo = replica();
  voting.requestViewChange(stateOf(solo), asView(1), '');
  solo.all(...asking(1, peers));
  return solo;
}

/** Returns a follower in view 1 that lacks the base, and that base. */
function withoutBase(): { solo: Solo; base: Block } {
  const solo = replica();
  const base = solo.block();
  enter(solo, 1, { prepared: solo.certificate('prepare', base) });
  return { solo, base };
}

/** Calls that a bug in another module could make, by the invariant that must stop each. */
const WRONG_CALLS: readonly [step: string, invariant: string, call: () => unknown][] = [
  ['view-change', 'views never go back', () => voting.requestViewChange(stateOf(changing()), asView(1), '')],
  ['view-change', 'a quorum has asked', () => voting.requestViewChange(stateOf(replica()), asView(2), '')],
  ['view-change', 'a quorum has asked', () => voting.requestViewChange(stateOf(changing([0])), asView(2), '')],
  ['view-change', 'in quarantine', () => voting.requestViewChange(stateOf(quarantined()), asView(1), '')],
  [
    'view-change',
    'the lock is no earlier',
    () => voting.requestViewChange(Object.assign(stateOf(committed().solo), { prepared: null }), asView(1), ''),
  ],
  [
    'new-view',
    'the locks of a quorum',
    () => {
      const twice = [0, 1, 1].map((sender) => said(sender, viewChange(1)));
      voting.enterView(stateOf(replica()), said(1, { ...replica().newView(1), viewChanges: twice }));
    },
  ],
  [
    'new-view',
    'views never go back',
    () => {
      const { solo } = withoutBase();
      voting.enterView(stateOf(solo), said(1, solo.newView(1)));
    },
  ],
  ['new-view', 'a primary opens its view', () => voting.pledgeNewView(stateOf(changing([0, 1, 2])))],
  ['new-view', 'the path ends at the base', () => voting.acceptBase(stateOf(withoutBase().solo), [])],
  ['drop-base', 'does not extend the decided head', () => voting.dropBase(stateOf(withoutBase().solo))],
  [
    'prepare',
    'a view that it has left',
    () => {
      const solo = changing();
      acceptBlock(stateOf(solo), solo.block());
    },
  ],
  [
    'prepare',
    'extends the base',
    () => {
      const { solo } = withoutBase();
      acceptBlock(stateOf(solo), rivals(solo, 1)[0]!);
    },
  ],
  [
    'prepare',
    'lie on one chain',
    () => {
      const solo = replica();
      const [decided, next] = history(solo, 2);
      solo.hear(0, proposal(rivals(solo, 1)[0]!));
      voting.decideFetchedBlock(stateOf(solo), decided!, solo.certificate('commit', decided!, 1));
      acceptBlock(stateOf(solo), next!);
    },
  ],
  [
    'prepare',
    'within the horizon',
    () => {
      const solo = replica({ parameters: { window: 1 } });
      for (const block of history(solo, 5)) acceptBlock(stateOf(solo), block);
    },
  ],
  [
    'prepare',
    'extends the tip',
    () => {
      const solo = replica();
      history(solo, 2);
      accept(stateOf(solo), solo.chain[1]!, { broadcast: true });
    },
  ],
  ['prepare', 'leads the view', () => proposeBlock(stateOf(replica()), [], asWallTime(0))],
  [
    'prepare',
    'proposes only',
    () => voting.sendProposal(stateOf(committed().solo), 'all', asHeight(1), { batches: [], picks: [] }),
  ],
  [
    'prepared',
    'only in its own view',
    () => {
      const { solo, block } = committed();
      voting.recordVote(stateOf(solo), said(1, vote('prepare', block, 1)));
    },
  ],
  [
    'commit',
    'a view that it has left',
    () => {
      const state = stateOf(committed().solo);
      Object.assign(state.view, { mode: 'changing', commitPledged: new Set() });
      voting.commitPreparedBlocks(state);
    },
  ],
  [
    'decided',
    'a quorum has committed',
    () => {
      const { solo, block } = committed();
      voting.recordCommitCertificate(stateOf(solo), solo.certificate('prepare', block));
    },
  ],
  [
    'decided',
    'a quorum has committed',
    () => {
      const { solo, block } = committed();
      voting.recordCommitCertificate(stateOf(solo), solo.certificate('commit', block, 0, [0, 1]));
    },
  ],
  [
    'decided',
    'that of the block',
    () => {
      const { solo, block } = committed();
      voting.decideFetchedBlock(stateOf(solo), rivals(solo, 1)[0]!, solo.certificate('commit', block));
    },
  ],
  [
    'lose-log',
    'before a certificate is checked',
    () => {
      const solo = replica();
      catchUp(solo, history(solo, 1));
      voting.restoreOwnSignatures(stateOf(solo), { givenUp: 0, view: 0, height: 0 });
    },
  ],
  [
    'forget',
    'without a memory',
    () => voting.beginQuarantine(stateOf(committed().solo), { nonce, abstained: { view: null, height: asHeight(0) } }),
  ],
  ['answer', 'has forgotten its lock', () => voting.sendLockToPeer(stateOf(quarantined()), asReplicaId(0), nonce)],
  ['readmit', 'a quorum has answered', () => voting.requestReadmission(stateOf(quarantined()))],
];

t.test('GEN-4: a step whose condition does not hold stops the replica', async (t) => {
  for (const [step, invariant, call] of WRONG_CALLS)
    t.throws(call, { name: InvariantViolation.name, message: new RegExp(invariant) }, `${step}: ${invariant}`);

  const proof = readFileSync(projectPath('docs/explain/proof.md'), 'utf8');
  const steps = [...proof.matchAll(/^\| `([a-z-]+)` \|/gm)].map(([, step]) => step);
  t.strictSame(new Set(WRONG_CALLS.map(([step]) => step)), new Set(steps), 'every step of the proof is tried');
});

/** Returns the text below a heading of the architecture, up to the next heading. */
function sectionOf(heading: string): string {
  const page = readFileSync(projectPath('docs/explain/architecture.md'), 'utf8');
  return page.split(/^#+ /m).find((each) => each.startsWith(heading)) ?? '';
}

/** Returns the files that a section names. A name without a folder is in the last folder. */
function filesUnder(heading: string): string[] {
  const files: string[] = [];
  let folder = '';
  for (const [, named, file] of sectionOf(heading).matchAll(/`([\w/-]+\/)?([\w-]+\.ts)?`/g)) {
    folder = named ?? folder;
    if (file !== undefined) files.push(folder + file);
  }
  return files;
}

/** These functions of voting.ts and chain.ts take nothing on trust from their callers. */
const OPEN_TO_ALL = ['proposeBlock', 'sendProposal', 'resumeCheckpointVote'];
/** These names give write access, or declare a message verified. */
const PRIVILEGED = ['EngineState', 'ChainState', 'CoreOutput', 'asVerified', 'deliver', 'adoptState', 'endEpoch'];

/** The compiler ignores `readonly` in the target of these calls. */
const UNCHECKED_WRITE =
  /(Object\.(assign|defineProperty)|Reflect\.set)\((s\.)?(s|view|out|quarantine|ownSignatures|prepared|headCertificate)\b[^.]/g;

/** Returns the imports and calls with which a file could get past the read-only types. */
function escapesIn({ imports, text }: Source): string[] {
  const privileged = imports.flatMap(({ target, names }) => {
    if (names.length === 0) return [`all of ${target}`];
    const isVoting = target === 'protocol/pbft/voting.ts' || target === 'protocol/pbft/chain.ts';
    return names.filter((name) => (isVoting ? !OPEN_TO_ALL.includes(name) : PRIVILEGED.includes(name)));
  });
  return [...privileged, ...(text.match(UNCHECKED_WRITE) ?? [])];
}

t.test('GEN-4: each file of the core is listed on one side, and no optimisation has write access', async (t) => {
  const trusted = filesUnder('The trusted files');
  const untrusted = filesUnder('The optimisations');
  const isOfCore = (path: string) => /^protocol\/(pbft|engine)\//.test(path);
  const paths = sources.map(({ path }) => path);

  t.strictSame([...trusted, ...untrusted].filter(isOfCore).sort(), paths.filter(isOfCore).sort());
  for (const source of sources.filter(({ path }) => untrusted.includes(path)))
    t.strictSame(escapesIn(source), [], source.path);

  const plantedEscapes = [
    "import { decideFetchedBlock } from './voting.ts';",
    "import { accept } from './chain.ts';",
    "import * as voting from './voting.ts';",
    "import { asVerified } from '../wire/replica-messages.ts';",
    'Object.assign(s, { prepared: null });',
    'Object.assign(s.view, { base: null });',
  ];
  for (const code of plantedEscapes) t.equal(escapesIn(sourceOf('protocol/pbft/lanes.ts', code)).length, 1, code);
});

/** This file only collects the exports of others, so its imports count for the files that use them. */
const COLLECTOR = 'protocol/verify/verify.ts';

/** Returns the files of this project from which a file takes a name. */
function filesUsedBy({ imports }: Source): string[] {
  const collected = sources.find(({ path }) => path === COLLECTOR)!.imports;
  return imports.flatMap(({ target, own, names }) => {
    if (target !== COLLECTOR) return own ? target : [];
    const isTaken = (name: string) => names.length === 0 || names.includes(name);
    return collected.flatMap((origin) => (origin.names.some(isTaken) ? origin.target : []));
  });
}

t.test("GEN-4: the auditor's lists name every file that a trusted file imports, and no other", async (t) => {
  const trusted = filesUnder('The trusted files');
  const optimisations = filesUnder('The optimisations');
  const forProofs = filesUnder('The files for proofs');
  const others = filesUnder('Other imports');
  const otherFolders = sectionOf('Other imports').match(/(?<=`)[\w/-]+\/(?=`)/g) ?? [];

  const listed = [...trusted, ...optimisations, ...forProofs, ...others];
  const missing = listed.filter((listedPath) => !sources.some(({ path }) => path === listedPath));
  t.strictSame(missing, [], 'the named files exist');
  t.equal(new Set(listed).size, listed.length, 'no file is named twice');

  const mayBeUsed = (path: string) =>
    [...trusted, ...optimisations, ...others].includes(path) || otherFolders.some((folder) => path.startsWith(folder));
  const unlistedIn = (source: Source) => filesUsedBy(source).filter((path) => !mayBeUsed(path));
  const trustedSources = sources.filter(({ path }) => trusted.includes(path) && path !== COLLECTOR);
  const unlisted = trustedSources.flatMap((source) => unlistedIn(source).map((path) => `${source.path}: ${path}`));
  t.strictSame(unlisted, [], 'no trusted file uses a file for proofs, or one that is not listed');

  const used = new Set(trustedSources.flatMap(filesUsedBy));
  const unused = others.filter((path) => !used.has(path));
  t.strictSame(unused, [], 'a trusted file uses each of the other imports');

  const isOfVerifiers = (path: string) => /^(protocol\/(chain|epoch|verify)|keys\/guard)\//.test(path);
  const forgotten = sources.map(({ path }) => path).filter((path) => isOfVerifiers(path) && !listed.includes(path));
  t.strictSame(forgotten, [], 'every file of the checks and of the guard is listed');

  const plantedImports = [
    "import { verifyTransactionReceipt } from '../verify/verify.ts';",
    "import { Audit } from '../verify/audit.ts';",
    "import { connect } from '../../client/connect.ts';",
  ];
  for (const code of plantedImports) t.equal(unlistedIn(sourceOf('protocol/pbft/voting.ts', code)).length, 1, code);
});
