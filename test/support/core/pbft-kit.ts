// Moves that tests make with one PBFT core (solo.ts). By default the core is replica 3 of 4.

import type { Bytes } from '../../../crypto/bytes.ts';
import { leafHash, nodeHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import type { Certificate, VotePhase } from '../../../protocol/base/certificate.ts';
import { asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { ChainState, STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import { checkpointContentOf } from '../../../protocol/engine/checkpoints.ts';
import type { CoreRecovery, QuarantineStart } from '../../../protocol/engine/start.ts';
import type {
  PbftMessage,
  PbftPledge,
  StandingMessage,
  Status,
  ViewChange,
} from '../../../protocol/wire/replica-messages.ts';
import {
  epoch,
  heard,
  history,
  type Out,
  other,
  proposal,
  Solo,
  type Step,
  said,
  small,
  text,
  viewChange,
  vote,
} from './solo.ts';

type Options = ConstructorParameters<typeof Solo>[0];
const noMarks = { view: asView(0), led: null, lock: null };
export const nonce = other(7);

export const replica = (options: Options = {}): Solo => new Solo(options).connect();

/** Returns a replica whose memory is lost. Its window is 1, so its bound lies 4 above the proven height. */
export function quarantined(
  abstained: QuarantineStart['abstained'] = { view: null, height: asHeight(0) },
  options: Options = {},
): Solo {
  const recovery = { log: null, guard: noMarks, quarantine: { nonce, abstained } };
  return replica({ parameters: { window: 1 }, recovery, ...options });
}

/** Returns the replica after a restart with its log and these marks. */
export function restart(
  solo: Solo,
  guard: Partial<CoreRecovery['guard']> = {},
  more: Partial<CoreRecovery> = {},
): Solo {
  const recovery = { log: solo.disk.recover(), guard: { ...noMarks, ...guard }, ...more };
  const { window, checkpointInterval } = solo.genesis.initial.parameters;
  const isSmall = window === small.window && checkpointInterval === small.checkpointInterval;
  const again = new Solo({ self: solo.self, now: solo.now, parameters: isSmall ? small : {}, recovery });
  again.disk.become(solo.disk);
  return again.connect();
}

export const connected = (peer: number): Step => ({ type: 'connected', peer: asReplicaId(peer) });
export const disconnected = (peer: number): Step => ({ type: 'disconnected', peer: asReplicaId(peer) });
export const own = (solo: Solo, pledge: PbftPledge): Step => ({ type: 'own', signed: said(solo.self, pledge) });
export const bundle = (solo: Solo, name = 'bob'): Step => ({
  type: 'bundle',
  bundle: new SimClient(solo.genesis, name).bundle([text('y')]),
});
/** [REQ-2] Submits bundles, or one new bundle. They enter this replica's lane, so the primary owes them. */
export const timed = (solo: Solo, ...bundles: Step[]): Out =>
  solo.all(...(bundles.length > 0 ? bundles : [bundle(solo)]));
export const give = (block: Block): Step => heard(1, { kind: 'block-data', block });
export const proposals = (blocks: readonly Block[], view = 0): Step[] =>
  blocks.map((block) => heard(view % 4, proposal(block, view)));
export const votes = (kind: VotePhase, block: Block, view = 0, by = [0, 1, 2]): Step[] =>
  by.map((id) => heard(id, vote(kind, block, view)));
export const asking = (view: number, by = [0, 1]): Step[] => by.map((id) => heard(id, viewChange(view)));
export const answering = (by = [0, 1, 2], more: Partial<StandingMessage> = {}): Step[] =>
  by.map((id) =>
    heard(id, { kind: 'standing', epoch, nonce, commit: null, prepared: null, stable: null, asked: null, ...more }),
  );

/** Another replica opens the view. */
export const enter = (solo: Solo, view: number, ...holding: Partial<Pick<ViewChange, 'commit' | 'prepared'>>[]): Out =>
  solo.hear(view % solo.genesis.initial.members.length, solo.newView(view, holding));

/** Replica 3 opens view 3. */
export const lead = (solo: Solo, prepared: Certificate | null = null): Out =>
  solo.all(heard(0, viewChange(3, { prepared })), heard(1, viewChange(3)));

/** The replica alone asks for the next view, because its guard refuses a vote. */
export function leave(solo: Solo): Out {
  const { view } = solo.core.explain();
  return solo.all({ type: 'refused', pledge: { kind: 'prepare', epoch, view, height: asHeight(1), hash: other(1) } });
}

/** Returns a chain from height 1 that shares no block with `solo.chain`. */
export function rivals(solo: Solo, count: number, proposer = 0): Block[] {
  const client = new SimClient(solo.genesis, 'carol');
  const kept = solo.chain.splice(0);
  const blocks = Array.from({ length: count }, () => solo.block({ bundles: [client.bundle([text('z')])], proposer }));
  solo.chain.splice(0, count, ...kept);
  return blocks;
}

/** Returns the heights of the blocks that are asked for by hash. */
export const fetches = (out: Out): number[] =>
  out.send.flatMap(({ message }) => (message.kind === 'fetch-block' ? [message.height] : []));
export const eventsOf = (out: Out, type: Out['events'][number]['type']) =>
  out.events.filter((event) => event.type === type);
export const statusOf = (solo: Solo): Status | undefined =>
  solo
    .all(connected(1))
    .send.map(({ message }) => message)
    .find((message) => message.kind === 'status');

/**
 * Lets time pass in steps of 50 ms. Returns when the replica left its view, in ms from now;
 * null if it stayed for `most` ms.
 */
export function leftAfter(solo: Solo, most: number, peers: Parameters<Solo['wait']>[1] = {}): number | null {
  const status = solo.status(peers.ahead);
  for (let ms = 50; ms <= most; ms += 50) {
    solo.now += 50;
    const beats = (peers.alive ?? solo.others).map((id) => heard(id, { ...status, time: asWallTime(solo.now) }));
    if (eventsOf(solo.all(...beats), 'view-change-started').length > 0) return ms;
  }
  return null;
}

/** True if the replica says in a status that it suspects its primary. */
export const saysSuspects = ({ send }: Out): boolean =>
  send.some(({ message }) => message.kind === 'status' && message.suspects);

/**
 * Lets time pass in steps of 50 ms. Returns when the replica said that it suspects, in ms from now;
 * null if it did not within `most` ms.
 */
export function suspectedAfter(solo: Solo, most: number, peers: Parameters<Solo['wait']>[1] = {}): number | null {
  const status = solo.status(peers.ahead);
  for (let ms = 50; ms <= most; ms += 50) {
    solo.now += 50;
    const beats = (peers.alive ?? solo.others).map((id) => heard(id, { ...status, time: asWallTime(solo.now) }));
    if (saysSuspects(solo.all(...beats))) return ms;
  }
  return null;
}

/** These peers say that they suspect the primary of the replica's view. */
export const suspicions = (solo: Solo, by = [1, 2]): Step[] =>
  by.map((id) => heard(id, solo.status({ suspects: true })));

/**
 * The primary is silent for longer than the timeout, and these peers suspect it too.
 * So the replica asks for the next view.
 */
export function depose(solo: Solo, by = [1, 2]): Out {
  solo.wait(solo.core.explain().timeoutMs + 50, { alive: by });
  return solo.all(...suspicions(solo, by));
}

/** Returns a replica that measures round trips of 0 ms as soon as something waits. Its allowance is then 0.6 T. */
export function near(options: Options = {}): Solo {
  const solo = replica(options);
  solo.wait(solo.genesis.initial.parameters.viewTimeoutMs);
  return solo;
}

/**
 * The replica asks for decided blocks and gets these, the last one with a certificate of `view`.
 * `more` comes in the same step.
 */
export function catchUp(solo: Solo, blocks: readonly Block[], view = 0, more: readonly Step[] = []): Out {
  solo.hear(1, solo.status({ height: asHeight(100) }));
  const certified = blocks.map((block) => ({
    block,
    certificate: block === blocks.at(-1) ? solo.certificate('commit', block, view) : null,
  }));
  const answer = heard(Number(solo.asked.get('fetch-blocks')), { kind: 'blocks', blocks: certified, tail: null });
  return solo.all(answer, heard(1, solo.status()), ...more);
}

/** The replica takes the state after these blocks from a peer. */
export function install(solo: Solo, blocks: readonly Block[]): Out {
  const chainState = new ChainState({ crypto: native, genesis: solo.genesis });
  for (const block of blocks) {
    const extension = chainState.extend([], block);
    if ('refused' in extension) throw new Error(extension.refused);
    chainState.apply(extension);
  }
  const chunks = new Array<Bytes>(STATE_CHUNKS).fill(new Uint8Array(0));
  for (const { chunk, bytes } of chainState.checkpoint().changed) chunks[chunk] = bytes;
  const levels = levelsOver(chunks.map((bytes) => leafHash(native.sha256, bytes)));
  const last = blocks.at(-1)!;
  const checkpoint = { ...checkpointContentOf(chainState), signatures: solo.certificate('commit', last).signatures };
  const pruned = solo.status({ height: asHeight(100), lowest: asHeight(100) });
  solo.all(...solo.others.map((id) => heard(id, pruned)));
  const server = Number(solo.asked.get('fetch-checkpoint'));
  const rest = solo.others.filter((id) => id !== server);
  return solo.all(
    ...rest.map(disconnected),
    heard(server, { kind: 'checkpoint-proof', checkpoint, headerBytes: last.headerBytes }),
    ...chunks
      .map((bytes, chunk) => {
        const proof = levels.flatMap((level, up) => level[(chunk >> up) ^ 1] ?? []);
        return heard(server, { kind: 'state-chunk', height: chainState.height, chunk, bytes, proof });
      })
      .reverse(), // the order of the requests
    ...rest.map(connected),
    ...solo.others.map((id) => heard(id, solo.status())),
  );
}

/** Returns the levels of a Merkle tree from the leaves up, so that all proofs cost one tree. */
function levelsOver(level: readonly Bytes[]): (readonly Bytes[])[] {
  if (level.length === 1) return [];
  const parents = level
    .filter((_, i) => i % 2 === 0)
    .map((left, i) => {
      const right = level[2 * i + 1];
      return right === undefined ? left : nodeHash(native.sha256, left, right);
    });
  return [level, ...levelsOver(parents)];
}

export const candidates = (solo: Solo, height: number) => solo.core.explainHeight(asHeight(height)).candidates;
export const culprits = (out: Out) => out.evidence.map(({ culprit }) => culprit);
export const proposedHeights = (out: Out) =>
  out.send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? [message.block.header.height] : []));

export const stalled = (what: 'disk' | 'loop', ms: number): Step => ({ type: 'stalled', what, ms });
export const timeout = (solo: Solo) => solo.core.explain().timeoutMs;
export const lackBase = (solo: Solo, view = 4) =>
  enter(solo, view, { prepared: solo.certificate('prepare', solo.block()) });

/** Three ways in which a replica in view 0 comes to wait for a decision. */
export const undecided: Readonly<Record<string, (solo: Solo) => unknown>> = {
  'an accepted block': (solo) => solo.all(...proposals(history(solo, 1))),
  'a proposal above a gap': (solo) => solo.all(...proposals(history(solo, 2).slice(1))),
  'a missing base': lackBase,
};

export const ids = (some: readonly number[]) => new Set(some.map(asReplicaId));
export const wants = (solo: Solo, message: PbftMessage, sender = 1, others: number[] = []) =>
  solo.core.isWorthVerifying(message, asReplicaId(sender), ids(others));

export const proposed = ({ send }: Out): Block[] =>
  send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? [message.block] : []));
export const submit = (solo: Solo): Block[] =>
  proposed(solo.all({ type: 'bundle', bundle: solo.client.bundle([text('x')]) }));
