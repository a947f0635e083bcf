// This replica's status, for people and probes: explain() with the members' names, and whether the replica is ready, or why not.

import { toHex } from '../../crypto/bytes.ts';
import { diagnose } from '../../inspect/why/diagnosis.ts';
import { marginForm } from '../../inspect/why/margin.ts';
import { causeWords, speechOf, waitWords } from '../../inspect/why/words.ts';
import type { Epoch, ReplicaId } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { Explanation } from '../../protocol/explanation.ts';
import type { ReplicaPort } from '../ports.ts';
import type { Mismatch } from '../transport/builds.ts';
import { formats } from '../version.ts';

export interface NotReady {
  readonly code:
    | 'draining'
    | 'quarantine'
    | 'no-quorum'
    | 'working-set'
    | 'view-change'
    | 'catching-up'
    | 'behind'
    | 'block-missing';
  readonly message: string;
}

/** Returns null if the replica is caught up, in an active view, and reaches a quorum. Uses the codes and words of /v1/why. */
export function notReady(explanation: Explanation, document: EpochDocument, draining: boolean): NotReady | null {
  for (const cause of diagnose({ explanation, draining, writingMs: 0 }).causes) {
    const { code } = cause;
    switch (code) {
      case 'draining':
      case 'quarantine':
      case 'no-quorum':
      case 'working-set':
      case 'view-change':
      case 'catching-up':
      case 'behind':
      case 'block-missing':
        return { code, message: causeWords(cause, speechOf(explanation, namesOf(document))) };
    }
  }
  return null;
}

const namesOf = ({ members }: EpochDocument): string[] => members.map(({ name }) => name);

export interface RulesStatus {
  /** The rules of the current epoch. Null if this node lacks the epoch's proof. */
  readonly active: number | null;
  readonly statement: { readonly publicKey: string; readonly known: number; readonly signature: string };
}

export interface NodeInfo {
  readonly version: string;
  /** Milliseconds since 1970, when the process started. */
  readonly startedAt: number;
  /** The node's name, if it is an observer. */
  readonly observer?: string;
  readonly rules?: (epoch: Epoch) => RulesStatus;
  readonly mismatches?: () => readonly Mismatch[];
}

export function statusForm(replica: ReplicaPort, node: NodeInfo, draining: boolean) {
  const { genesis, document, self, log } = replica;
  const explanation = replica.explain();
  const reason = notReady(explanation, document, draining);
  const named = (id: ReplicaId) => ({ replica: id, name: nameOf(document, id) });
  const { epoch, view, phase, height, hash, stable, highestSeen, pool, inFlight, viewChanges, timeoutMs } = explanation;
  return {
    node: {
      ...(node.observer === undefined ? named(self) : { replica: self, name: node.observer, observer: true }),
      version: node.version,
      formats,
      startedAt: node.startedAt,
      runtime: `node ${process.versions.node}`,
    },
    chain: {
      name: genesis.name,
      chainId: toHex(genesis.chainId),
      protocol: document.protocol,
      access: replica.document.issuers === undefined ? 'open' : 'closed',
      members: document.members.map(({ id, name, publicKey }) => ({ replica: id, name, publicKey: toHex(publicKey) })),
    },
    rules: node.rules?.(epoch),
    ready: reason === null,
    reason,
    epoch,
    view,
    primary: named(explanation.primary),
    phase,
    height,
    hash: toHex(hash),
    stable,
    lowest: log.lowest,
    gaps: log.gaps,
    highestSeen,
    pool,
    inFlight,
    viewChanges,
    timeoutMs,
    margin: marginForm(diagnose({ explanation, draining, writingMs: Math.round(replica.writingMs()) }).margin, named),
    waits: explanation.waits.map((wait) => ({
      ...wait,
      missing: wait.missing.map(named),
      words: waitWords(wait, speechOf(explanation, namesOf(document))),
    })),
    peers: explanation.peers.map((peer) => ({ ...peer, ...named(peer.replica) })),
  };
}

function nameOf(document: EpochDocument, id: ReplicaId): string {
  return document.members[id]?.name ?? `replica ${id}`;
}
