// Puts the health checker's own node first in the health status. overview.ts calls this file. No I/O.
//
// A firm's ledger depends on the firm's node, which may fail while the network serves everybody else. The node judges
// itself (../why/checks.ts), and this file joins that judgement to the network's. The first case that applies counts:
//   1. A fork, or a confirmed outage of the network. The status is red, and the network's cause leads.
//   2. The node gives no report, or may not serve its users. The node's cause leads, in amber or red.
//   3. Any other cause, of the node or of the network, makes the status amber.
//   4. The status is green. Only the successes at this node make it "healthy".
//
// Other nodes' judgements of themselves are never read here, so another firm's users change nothing.
//
// Example: another firm's ledger is served at node-1, and our ledger's grant has ended. The network is `served`. At
// node-0 the status is red: "node-0 does not serve its users: ledger got no receipt, and the answer is `not-granted`".

import type { Protocol } from '../../../protocol/base/modes.ts';
import { printable } from '../../../protocol/base/printable.ts';
import { assessNode, describeReplicaCauses, type NodeFacts } from '../why/checks.ts';
import { classifyConnectionError } from '../why/connection-failures.ts';
import { isFault } from '../why/diagnosis.ts';
import type { DescribedCause, HealthAssessment } from '../why/health-types.ts';
import { type FailingCheck, type NodeHealth, toPrintableCheck } from '../why/node-health.ts';
import type { SelfReport } from './self-report.ts';

/** The causes of a node that gives no report. */
export const nodeDownCodes: readonly string[] = ['node-down', 'observer-down'] satisfies NodeDownCode[];
export type NodeDownCode = 'node-down' | 'observer-down';

export interface OwnNode {
  readonly name: string;
  readonly members: readonly string[];
  readonly protocol: Protocol;
  readonly report: SelfReport | null;
  /** The reason why there is no report. */
  readonly problem: string;
}

/** [WHY-27] Returns the health status for the users of this node. The code and the figures stay the network's. */
export function assessHealthAtNode(given: HealthAssessment, node: OwnNode): HealthAssessment {
  const { name, report } = node;
  // If this reader's key is refused everywhere, nothing is known about the node either.
  if (report === null && node.problem === 'read-refused' && given.causes[0]?.code === 'read-refused') return given;

  const facts = report && { ...node, report };
  // Release 0.5 sends no judgement of its own, but its report has some of the facts.
  const health = facts ? (facts.report.health ?? assessNode(facts, 0)) : healthWithoutReport(node);
  const checks = health.checks.map(toPrintableCheck);
  const network = report?.reach ? withoutSilentMembers(given, health) : given;

  const { blocking, others } = orderCauses(network, checks, node, facts);
  const atNode = { name, checks, failingMs: health.failingMs, activity: health.activity, isAtFault: false };

  // [REC-54] The outage may be that of a history which the missing recovery has ended, so that cause comes first.
  if (network.isOutage && network.code !== 'unknown' && !report?.missingRecovery) {
    const causes = [...network.causes, ...[...blocking, ...others].filter((each) => !network.causes.includes(each))];
    return { ...network, causes, node: { ...atNode, code: network.code } };
  }

  return {
    ...network,
    isOutage: health.code === 'stopped',
    causes: [...blocking, ...others],
    node: { ...atNode, code: health.code, isAtFault: blocking.length > 0 },
  };
}

/** Returns the causes that block the node's users, and all other causes of the network and the node. */
function orderCauses(
  network: HealthAssessment,
  checks: readonly FailingCheck[],
  { name }: OwnNode,
  facts: NodeFacts | null,
): { blocking: DescribedCause[]; others: DescribedCause[] } {
  // The network has already compared a voting member's causes with the other reports, and so knows better.
  const isWeighed = (check: FailingCheck) => check.isOfReplica && facts?.report.explanation.peers.length !== 0;
  const isAboutNode = (cause: DescribedCause) => !cause.isClaim && isFault(cause) && cause.who.includes(name);
  const ofReplica = facts ? describeReplicaCauses(facts).map(([, described]) => described) : [];

  const causeOf = (check: FailingCheck): DescribedCause => {
    // A member cannot tell a missing quorum from being cut off.
    const codes = check.code === 'no-quorum' ? ['cut-off', 'split'] : [check.code];
    const weighed = isWeighed(check) && network.causes.find((each) => isAboutNode(each) && codes.includes(each.code));
    return weighed || (ofReplica.find(({ words }) => words === check.words) ?? checkToCause(check, name));
  };

  const blocking = [...new Set(checks.filter(({ effect }) => effect === 'blocks').map(causeOf))];
  const degrading = checks.filter((check) => check.effect === 'degrades' && !isWeighed(check)).map(causeOf);

  const isRepeated = (cause: DescribedCause) =>
    blocking.some(
      (own) => own === cause || own.words === cause.words || [own, cause].every(({ code }) => code === 'read-refused'),
    );
  const others = [...network.causes.filter((cause) => !isRepeated(cause)), ...degrading];
  return { blocking, others: [...others.filter(isFault), ...others.filter((cause) => !isFault(cause))] };
}

function checkToCause({ code, words, remedy }: FailingCheck, name: string): DescribedCause {
  const actionCode = nodeDownCodes.includes(code) && remedy.startsWith('start') ? 'start' : 'look';
  const action = { code: actionCode, who: [name], count: 1, words: remedy } as const;
  return { code, who: [name], words, since: null, by: [], isClaim: false, action };
}

function healthWithoutReport({ name, members, problem }: OwnNode): NodeHealth {
  const finding =
    classifyConnectionError(problem) === 'refused'
      ? { words: 'it does not run', remedy: `start ${name}` }
      : {
          words: `it gives no report (${printable(problem)})`,
          remedy: `check the process, the port and the log of ${name}`,
        };
  const code: NodeDownCode = members.includes(name) ? 'node-down' : 'observer-down';
  const check = { code, ...finding, peers: [], effect: 'blocks' as const, isOfReplica: false, isAlerting: true };
  return { code: 'stopped', failingMs: 0, activity: { lastSuccessMsAgo: null, refusals: [] }, checks: [check] };
}

/**
 * Removes what only follows from members that do not answer an observer. A firewall may hide them on purpose, and the
 * observer's own checks say whether it can submit. If it may not, nothing shows that the network works.
 */
function withoutSilentMembers(status: HealthAssessment, own: NodeHealth): HealthAssessment {
  const { code, isOutage, network } = status;
  const causes = status.causes.filter((cause) => cause.code !== 'unreachable' && cause.code !== 'report-missing');
  const knowsOfTrouble = network.state === 'stopped' || causes.some((cause) => cause.code === 'read-refused');
  const hasTooFewReports = code === 'unknown' && !knowsOfTrouble && (!isOutage || network.state === 'unreachable');
  const isWorking = own.code === 'idle' || own.code === 'served';
  if (!hasTooFewReports || !isWorking) return { ...status, causes };

  return { ...status, causes, code: 'idle', words: 'too few members report here to describe them', isOutage: false };
}
