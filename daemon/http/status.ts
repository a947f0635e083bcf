// The answers of /v1/status, /readyz and /healthz.
//
// The two probes ask different questions. /healthz asks whether the event loop responds (`LoopHealth`); if not, a
// restart may help. /readyz asks whether this node can serve a user now (`findNotReadyReason`); if not, a load balancer
// should choose another node, and a restart does not help. Readiness comes from the same diagnosis as /v1/why, so both
// give the same reason.

import { toHex } from '../../crypto/bytes.ts';
import type { Epoch, JsonOf, ReplicaId } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { describeMissingRecovery, MISSING_RECOVERY_REMEDY } from '../inspect/why/checks.ts';
import { consensusToJson } from '../inspect/why/consensus.ts';
import { diagnose, findNotReadyCause } from '../inspect/why/diagnosis.ts';
import { marginToJson } from '../inspect/why/margin.ts';
import type { Report } from '../inspect/why/schema.ts';
import { createFormatter, describeCause, describeWait } from '../inspect/why/words.ts';
import type { ReplicaPort } from '../ports.ts';
import { LoopDelays } from '../process/event-loop-delay.ts';
import { formats } from '../process/version.ts';
import type { rules } from './schemas.ts';

/** Returns null if the replica can serve a user now. Uses the codes and words of /v1/why. */
export function findNotReadyReason(report: Report, document: EpochDocument) {
  const { explanation, missingRecovery } = report;
  if (missingRecovery !== undefined)
    return {
      code: 'recovery-missing' as const,
      message: `${describeMissingRecovery(missingRecovery)}; ${MISSING_RECOVERY_REMEDY}`,
    };
  if (report.isReadRefused) return { code: 'read-refused' as const, message: "the members refuse this node's key" };

  const cause = findNotReadyCause(diagnose(report).causes, report);
  return cause
    ? { code: cause.code, message: describeCause(cause, createFormatter(explanation, memberNamesOf(document))) }
    : null;
}

const memberNamesOf = ({ members }: EpochDocument): string[] => members.map(({ name }) => name);

export type RulesStatus = JsonOf<typeof rules>;

export interface NodeInfo {
  readonly version: string;
  /** Milliseconds since 1970, when the process started. */
  readonly startedAt: number;
  /** The node's name, if it is an observer. */
  readonly observer?: string;
  readonly rules?: (epoch: Epoch) => RulesStatus;
}

export function statusToJson(replica: ReplicaPort, node: NodeInfo, report: Report, diskDaysToFull: number | null) {
  const { genesis, document, self, log } = replica;
  const { explanation } = report;
  const reason = findNotReadyReason(report, document);
  const withMemberName = (id: ReplicaId) => ({ replica: id, name: memberNameOf(document, id) });
  const { epoch, view, phase, height, hash, stable, highestSeen, mempool, inFlight, viewChanges, timeoutMs } =
    explanation;

  return {
    node: {
      ...(node.observer === undefined ? withMemberName(self) : { replica: self, name: node.observer, observer: true }),
      version: node.version,
      formats,
      startedAt: node.startedAt,
      runtime: `node ${process.versions.node}`,
    },
    chain: {
      name: genesis.name,
      chainId: toHex(genesis.chainId),
      protocol: document.protocol,
      access: replica.document.issuers === undefined ? ('open' as const) : ('permissioned' as const),
      members: document.members.map(({ id, name, publicKey }) => ({ replica: id, name, publicKey: toHex(publicKey) })),
    },
    rules: node.rules?.(epoch),
    ready: reason === null,
    reason,
    epoch,
    view,
    primary: withMemberName(explanation.primary),
    consensus: explanation.consensus && consensusToJson(explanation.consensus, document.members.length, withMemberName),
    phase,
    height,
    hash: toHex(hash),
    stable,
    lowest: log.lowest,
    gaps: log.gaps,
    sealingBacklog: log.sealingBacklog,
    diskDaysToFull,
    highestSeen,
    mempool,
    inFlight,
    viewChanges,
    timeoutMs,
    margin: marginToJson(diagnose(report).margin, withMemberName),
    waits: explanation.waits.map((wait) => ({
      ...wait,
      missing: wait.missing.map(withMemberName),
      words: describeWait(wait, createFormatter(explanation, memberNamesOf(document))),
    })),
    peers: explanation.peers.map((peer) => ({ ...peer, ...withMemberName(peer.replica) })),
  };
}

function memberNameOf(document: EpochDocument, id: ReplicaId): string {
  return document.members[id]?.name ?? `replica ${id}`;
}

const windowMs = 5_000;
/** If a window's median delay is above this, the process counts as unresponsive. */
const medianDelayMsMax = 1_000;

/**
 * Measures the event loop's delay. A replica whose loop stalls looks dead to its peers, so a supervisor should know.
 */
export class LoopHealth {
  readonly #delays = new LoopDelays();
  readonly #timer: NodeJS.Timeout;
  #last = { medianMs: 0, maxMs: 0 };

  constructor() {
    this.#timer = setInterval(() => {
      this.#last = { medianMs: Math.round(this.#delays.percentileMs(50)), maxMs: Math.round(this.#delays.maxMs) };
      this.#delays.reset();
    }, windowMs);
    this.#timer.unref();
  }

  /** Returns the figures of the last complete window. */
  lastMeasurement(): { readonly responsive: boolean; readonly medianMs: number; readonly maxMs: number } {
    return { responsive: this.#last.medianMs <= medianDelayMsMax, ...this.#last };
  }

  close(): void {
    clearInterval(this.#timer);
    this.#delays.close();
  }
}
