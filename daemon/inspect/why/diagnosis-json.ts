// One replica's own diagnosis as JSON (docs/reference/health.md), for the HTTP API and `synod why`. Each cause and
// action has its stable code for programs, and its sentence for people.
//
// The form shows what this one replica believes. Nothing in it is compared with other members' reports.

import { toHex } from '../../../crypto/bytes.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import { diagnose, isFault } from './diagnosis.ts';
import { marginToJson } from './margin.ts';
import type { Report } from './schema.ts';
import {
  createFormatter,
  describeAction,
  describeCause,
  describePeer,
  describeWait,
  replicaHeadline,
} from './words.ts';

/** `memberToJson` gives the form of a member. `protocol` is as for `createFormatter`. */
export function diagnosisToJson<Name>(
  report: Report,
  names: readonly string[],
  memberToJson: (id: ReplicaId) => Name,
  protocol?: Protocol,
) {
  const { explanation } = report;
  const diagnosis = diagnose(report);
  const { state, causes, ready, action, margin } = diagnosis;
  const formatter = createFormatter(explanation, names, protocol);
  return {
    healthy: !causes.some(isFault),
    ready,
    state,
    words: replicaHeadline(diagnosis, explanation, formatter, report.service),
    causes: causes.map((cause) => ({
      ...cause,
      who: cause.who.map(memberToJson),
      words: describeCause(cause, formatter),
    })),
    action:
      action === null
        ? null
        : { ...action, who: action.who.map(memberToJson), words: describeAction(action, formatter) },
    margin: marginToJson(margin, memberToJson),
    waits: explanation.waits.map((wait) => describeWait(wait, formatter)),
    heard: explanation.peers.map((peer) => describePeer(peer, formatter)),
    explanation: { ...explanation, hash: toHex(explanation.hash) },
  };
}
