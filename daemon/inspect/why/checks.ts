// Says whether one node serves its users, and lists the checks that fail there. Members and observers use this
// file alike. No I/O: daemon/telemetry/health-monitor.ts gathers the facts.
//
// A status that follows from known causes is green in every outage that nobody has thought of. So only three checks
// decide the status, and none of them knows a cause:
//   users-fail    A user of the node keeps getting failures (daemon/telemetry/own-users.ts).
//   self-request  The node's own call of its HTTP API fails (daemon/http/self-request.ts).
//   not ready     /readyz fails. The check has the code of the reason.
// Each is amber at first, and red after 10 s. Every other check only explains, or warns.
//
// The one list of failing checks feeds `why`, `status`, `doctor`, the console, the metrics, the log and the incidents.
// The likeliest cause comes first: a check that blocks users, the reason of /readyz, the users' answer, the error of
// the self-request, the replica's other causes (diagnosis.ts), and then the warnings. To add a warning, add an entry to
// `warningChecks`, and its meaning to test/references/causes.ts. The alert rules need no change.
//
// Example: the certificate expires. `certificate-unusable` fails at once, and the status is amber. The self-request
// then fails too, and 10 s later the status is red. If a proxy that verifies nothing still serves a user of the node,
// the status stays amber.

import type { Protocol } from '../../../protocol/base/modes.ts';
import type { Cause, CauseCode } from './causes.ts';
import { diagnose, findNotReadyCause, isFault, isPeerResponsive } from './diagnosis.ts';
import type { DescribedCause, ServiceCode } from './health-types.ts';
import { CHECKS_MAX, type FailingCheck, type NodeHealth, toPrintableCheck } from './node-health.ts';
import { isUnmeasuredDiskCause, toDescribedCause } from './ranking.ts';
import type { Report } from './schema.ts';
import { type Activity, MEMORY_MS, overdueMs, type RequestKind } from './service.ts';
import { createFormatter, formatDuration, joinNames, pluralize } from './words.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;

/** A failure becomes an outage after this time, or after the overdue time if that is longer. */
const OUTAGE_MS = 10_000;
const DISK_WARNING_DAYS = 14;
/** The node counts the restarts of its application, and its view changes, over these times. */
export const RECENT_MS = { appRestarts: 10 * MINUTE_MS, viewChanges: 15 * MINUTE_MS };
/** A daily backup may fail once. */
export const BACKUP_AGE_MS_MAX = 2 * DAY_MS;

export interface FailingUsers {
  readonly names: readonly string[];
  readonly kind: RequestKind;
  readonly answer: string;
  /** From the first failure to the last. */
  readonly ms: number;
  /** Present if the user's token has expired. */
  readonly expiry?: Finding;
}

export interface OwnUsers {
  readonly servedMsAgo: number | null;
  /** That success counts for this long: the user may be between two requests. */
  readonly memoryMs: number;
  /** The users that have had only failures for the longest time. */
  readonly failing: FailingUsers | null;
}

interface Finding {
  readonly words: string;
  /** Replaces the check's usual remedy. */
  readonly remedy?: string;
  readonly peers?: readonly string[];
}

type CertificateFinding = Finding & { readonly kind: string };

/** A fact is absent if it does not apply to this node, or is unknown. */
export interface NodeFacts {
  readonly name: string;
  readonly members: readonly string[];
  readonly protocol?: Protocol | undefined;
  readonly report: Report;
  /** Absent at an auxiliary, and for a report without a judgement. Then every success counts. */
  readonly users?: OwnUsers | undefined;
  /** Present if the last two calls have failed. `isCrowded`: other callers may have held the connections. */
  readonly selfRequest?: { readonly error: string; readonly ms: number; readonly isCrowded: boolean } | undefined;
  /** As daemon/http/key-pair.ts judges it. */
  readonly certificate?:
    | { readonly problem: CertificateFinding | null; readonly warnings: readonly CertificateFinding[] }
    | undefined;
  readonly unboundPorts?: readonly (Finding & { readonly isForUsers: boolean })[] | undefined;
  /** Each sentence is empty if nothing is due (daemon/node/expiries.ts). */
  readonly expiries?: { readonly token: string; readonly grant: string } | undefined;
  /** The network as of the last second. */
  readonly network?: { readonly code: ServiceCode; readonly mayFail: number; readonly quorum: number } | undefined;
  readonly timerThrewMsAgo?: number | undefined;
  /** The last failure of a user of the node. */
  readonly lastFailure?: { readonly kind: RequestKind; readonly answer: string; readonly msAgo: number } | undefined;
  /** The names of the tokens whose readers are behind (daemon/telemetry/reader-lag.ts). */
  readonly laggingReaders?: readonly string[] | undefined;
  readonly isDiskLow?: boolean | undefined;
  readonly diskDaysToFull?: number | null | undefined;
  readonly damageAgeMs?: number | undefined;
  readonly scrubAgeMs?: number | undefined;
  readonly backupAgeMs?: number | undefined;
  /** Within `RECENT_MS`. */
  readonly appRestarts?: number | undefined;
  readonly viewChanges?: number | undefined;
  readonly peerShutdowns?: number | undefined;
  /** The facts that could not be gathered. */
  readonly unknown?: readonly string[] | undefined;
}

interface Check {
  /** Stable, and in docs/reference/causes.md. */
  readonly code: string;
  /** Returns a sentence if the check fails. */
  find(facts: NodeFacts): string | Finding | false | null | undefined;
  /** Absent if each finding has its own. */
  readonly remedy?: string;
  /** The holding time of the check's alert. The default is a minute. */
  readonly alertAfterMs?: number;
}

const findCertificateWarning = (kind: string) => (facts: NodeFacts) =>
  facts.certificate?.warnings.find((warning) => warning.kind === kind);
export const CHECK_FAILED = 'check-failed';

export const MISSING_RECOVERY_REMEDY =
  'stop the node, and run `synod recover accept FILE` in its folder; if the hash is wrong or abandoned, delete its line in the file `recoveries`';
export const describeMissingRecovery = (hash: string): string =>
  `it neither votes nor serves, because it lacks the accepted recovery ${hash}`;

/** These checks can explain an outage, and so come first. */
export const blockingChecks = [
  {
    code: 'recovery-missing',
    find: ({ report: { missingRecovery } }) => missingRecovery && describeMissingRecovery(missingRecovery),
    remedy: MISSING_RECOVERY_REMEDY,
  },
  { code: 'api-port-unavailable', find: ({ unboundPorts }) => unboundPorts?.find((port) => port.isForUsers) },
  { code: 'certificate-unusable', find: ({ certificate }) => certificate?.problem },
  {
    code: 'read-refused',
    find: ({ report }) => report.isReadRefused && 'the members refuse its key, which has no grant',
    remedy:
      "ask an issuer to grant the node's key; the node's log has the command; without issuers, ask the members to add it to `clients`",
  },
] as const satisfies readonly Check[];

export const resultChecks = [
  {
    code: 'users-fail',
    find: ({ users }) => users?.failing && (users.failing.expiry ?? describeFailingUsers(users.failing)),
    remedy: "look that answer up in docs/reference/errors.md, and read the node's log",
    alertAfterMs: 10_000,
  },
  {
    code: 'self-request',
    find: ({ selfRequest: call }) => call?.isCrowded === false && `its call of its own HTTP API fails (${call.error})`,
    remedy: "read the node's log, and run `synod doctor`",
  },
] as const satisfies readonly Check[];

/** These checks make the status amber. */
export const degradingChecks = [
  {
    code: 'timer-threw',
    // Nobody retries a timer, so its exception is a lasting loss.
    find: ({ timerThrewMsAgo = HOUR_MS }) => timerThrewMsAgo < 3 * MINUTE_MS && 'a timer of the ledger has thrown',
    remedy: "read the exception in the application's log",
  },
  {
    code: 'http-crowded',
    find: ({ name, selfRequest: call }) =>
      call?.isCrowded && `other callers hold the connections of the HTTP API of ${name} (${call.error})`,
    remedy: 'keep strangers away with a firewall or a proxy, or raise `limits.httpConnectionsMax`',
  },
  { code: 'monitor-port-unavailable', find: ({ unboundPorts }) => unboundPorts?.find((port) => !port.isForUsers) },
  { code: 'certificate-not-reloaded', find: findCertificateWarning('not-reloaded') },
  {
    code: CHECK_FAILED,
    find: ({ name, unknown = [] }) => unknown.length > 0 && `${name} cannot check ${joinNames(unknown)}`,
    remedy: "read the error in the node's log",
  },
] as const satisfies readonly Check[];

/** These checks announce a trouble, and leave the status green. So they do not hold up a rolling restart. */
export const warningChecks = [
  {
    code: 'network-degraded',
    find: ({ network, report }) =>
      network !== undefined &&
      !['idle', 'served'].includes(network.code) &&
      !(network.code === 'slow' && report.isUplinkFull) &&
      `the status of the network is \`${network.code}\``,
    remedy: 'remove the cause that `synod why` names',
    alertAfterMs: 5 * MINUTE_MS,
  },
  {
    code: 'no-failure-tolerated',
    find: ({ network, name, members }) =>
      network?.mayFail === 0 &&
      members.includes(name) &&
      members.length > network.quorum &&
      'one more failed member would cause an outage',
    remedy: 'repair the members that do not vote, or sign no state',
    alertAfterMs: 15 * MINUTE_MS,
  },
  {
    code: 'requests-keep-failing',
    find: ({ lastFailure: last }) =>
      last && last.msAgo < 2 * MINUTE_MS && `some requests get no ${last.kind}; the last answer was \`${last.answer}\``,
    remedy: 'look that answer up in docs/reference/errors.md',
    alertAfterMs: 5 * MINUTE_MS,
  },
  {
    code: 'reader-lags',
    find: ({ laggingReaders: tokens = [] }) =>
      tokens.length > 0 && `transactions have waited for minutes for the reader with the token ${joinNames(tokens)}`,
    remedy: 'check that the reader runs; if it is gone for good, revoke its token',
  },
  {
    code: 'votes-rarely',
    find: ({ report: { explanation }, members }) => {
      const peers = explanation.peers
        .filter((peer) => isPeerResponsive(explanation, peer) && peer.votes && 2 * peer.votes.heard < peer.votes.of)
        .flatMap(({ replica }) => members[replica] ?? []);
      return peers.length > 0 && { words: `less than half of the votes of ${joinNames(peers)} arrive`, peers };
    },
    remedy: 'look at the logs of those members',
    alertAfterMs: 15 * MINUTE_MS,
  },
  {
    code: 'view-changes',
    // A leader that is stopped transfers leadership. With its return, that takes up to three view changes.
    find: ({ viewChanges = 0, peerShutdowns = 0 }) =>
      viewChanges - 3 * peerShutdowns > 5 &&
      `the leader has changed ${viewChanges} times within ${formatDuration(RECENT_MS.viewChanges)}`,
    remedy: 'run `synod doctor` on each host',
    alertAfterMs: 0,
  },
  {
    code: 'token-due',
    find: ({ expiries }) => expiries?.token,
    remedy: 'run `synod node token rotate NAME`, and give the program the new token; if the token is unused, revoke it',
    alertAfterMs: 0,
  },
  {
    code: 'grant-due',
    find: ({ expiries }) => expiries?.grant,
    remedy:
      'ask the issuer to run `synod grant add` for that key again, with its `--name` and a later `--until`; if it is no longer needed, revoke the grant',
    alertAfterMs: 0,
  },
  { code: 'certificate-due', find: findCertificateWarning('expires-soon'), alertAfterMs: 0 },
  { code: 'certificate-chain', find: findCertificateWarning('chain-outdated') },
  {
    code: 'clock-drift',
    find: ({ report: { explanation } }) => {
      const offMs = Math.abs(explanation.clock?.offMs ?? 0);
      return offMs > 2_000 && `the clock differs from the others by ${formatDuration(offMs)}`;
    },
    remedy: 'run NTP',
    alertAfterMs: 15 * MINUTE_MS,
  },
  {
    code: 'chain-ahead',
    find: ({ report: { explanation } }) => {
      const aheadMs = explanation.clock?.chainAheadMs ?? 0;
      return aheadMs > 0 && `the chain's time is ${formatDuration(aheadMs)} ahead of the clocks`;
    },
    remedy: 'check NTP on all hosts; blocks were ordered while clocks were fast',
    alertAfterMs: 15 * MINUTE_MS,
  },
  {
    code: 'app-diverged',
    find: ({ report: { state } }) =>
      state?.differsAt !== undefined && `the application differs from the others at height ${state.differsAt}`,
    remedy: 'run `synod app check`',
    alertAfterMs: 0,
  },
  {
    code: 'app-restarts',
    find: ({ appRestarts = 0 }) =>
      appRestarts > 3 &&
      `the application has failed ${appRestarts} times within ${formatDuration(RECENT_MS.appRestarts)}`,
    remedy: "read the application's log",
    alertAfterMs: 2 * MINUTE_MS,
  },
  {
    code: 'disk-nearly-full',
    find: ({ isDiskLow }) => isDiskLow && 'the disk is nearly full',
    remedy: 'enlarge the volume, or lower `retainMiB`',
  },
  {
    code: 'disk-filling',
    find: ({ diskDaysToFull: days }) =>
      typeof days === 'number' && days < DISK_WARNING_DAYS && `the disk will be full within ${pluralize(days, 'day')}`,
    remedy: 'enlarge the volume, or set `retainMiB`; an application without snapshots or export keeps the whole log',
    alertAfterMs: HOUR_MS,
  },
  {
    code: 'damage-found',
    find: ({ damageAgeMs = HOUR_MS }) => damageAgeMs < HOUR_MS && 'corrupt data was found within the last hour',
    remedy: "check the disk, even if the node has repaired the data; the node's log says what was damaged",
  },
  {
    code: 'scrub-old',
    find: ({ scrubAgeMs = 0 }) => scrubAgeMs > 7 * DAY_MS && 'the node has not checked all of its data for a week',
    remedy: 'raise `scrub.percent`, or start the application if it is down',
  },
  {
    code: 'backup-old',
    find: ({ backupAgeMs = 0 }) =>
      backupAgeMs > BACKUP_AGE_MS_MAX &&
      (Number.isFinite(backupAgeMs) ? `the last backup is ${formatDuration(backupAgeMs)} old` : 'there is no backup'),
    remedy: 'run `synod backup --out DIR`, or look at synod-backup.timer, and move the copy to another host',
    alertAfterMs: 0,
  },
] as const satisfies readonly Check[];

const allChecks: readonly Check[] = [...blockingChecks, ...resultChecks, ...degradingChecks, ...warningChecks];

/** The holding times of the replica's causes, unless they have the default. */
const causeAlertAfterMs: Partial<Record<CauseCode, number>> = {
  'proven-faulty': 0,
  'duplicate-process': 0,
  application: 2 * MINUTE_MS,
  damaged: 5 * MINUTE_MS,
  'uplink-slow': 5 * MINUTE_MS,
  throttled: 10 * MINUTE_MS,
  quarantine: 15 * MINUTE_MS,
  'catching-up': 15 * MINUTE_MS,
  'not-voting': 15 * MINUTE_MS,
  'clock-off': 15 * MINUTE_MS,
  'uplink-full': HOUR_MS,
};

/** The holding time of each check that is not a cause, and of each cause that does not have the default. */
export const holdingTimes: ReadonlyMap<string, number> = new Map([
  ...allChecks.map(({ code, alertAfterMs = MINUTE_MS }) => [code, alertAfterMs] as const),
  ...Object.entries(causeAlertAfterMs),
]);

/** Returns for how long a check must fail before its alert fires. */
export const holdingMsOf = (code: string): number => holdingTimes.get(code) ?? MINUTE_MS;

function describeFailingUsers({ names, kind, answer }: FailingUsers): string | Finding {
  const lack = `${joinNames(names)} got no ${kind}`;
  const remedy = "compare the exception in the application's log with the last settings (`synod change list`)";
  if (answer === 'app-threw') return { words: `${lack}, because the application throws (\`app-threw\`)`, remedy };
  return answer === 'overdue' ? `${lack} in time` : `${lack}, and the answer is \`${answer}\``;
}

/** True if the node leaves this state by itself. Such a state is an outage only if users fail meanwhile. */
const endsByItself = (cause: Cause): boolean =>
  cause.code === 'draining' ||
  cause.code === 'catching-up' ||
  cause.code === 'quarantine' ||
  (cause.code === 'application' && (cause.stage === 'starting' || cause.stage === 'restoring'));

/** True if /readyz fails, and the node will not become ready by itself. */
export function isStuck({ report, certificate, unboundPorts }: NodeFacts): boolean {
  if (unboundPorts?.some((port) => port.isForUsers)) return true;
  if (report.missingRecovery || report.isReadRefused || certificate?.problem?.kind === 'unusable') return true;

  // A state that ends by itself must not hide one that does not.
  const lasting = diagnose(report).causes.filter((cause) => !endsByItself(cause));
  return findNotReadyCause(lasting, report) !== undefined;
}

/** Returns the replica's own causes in words, each with its source. */
export function describeReplicaCauses({ report, name, members, protocol }: NodeFacts): [Cause, DescribedCause][] {
  const formatter = {
    ...createFormatter(report.explanation, members, protocol),
    nameOf: (id: number) => (id === report.explanation.self ? name : (members[id] ?? `replica ${id}`)),
  };
  const all = diagnose(report).causes.map((cause) => ({ cause, by: [] }));
  return all.map((reported) => [reported.cause, toDescribedCause(reported, all, formatter)]);
}

/** Returns the checks that fail, the likeliest cause first. None is alerting yet, because that needs a history. */
function listFailingChecks(facts: NodeFacts): FailingCheck[] {
  const { report, name } = facts;
  const causes = describeReplicaCauses(facts).filter(([cause]) => !isUnmeasuredDiskCause(cause, report));
  const ofReplica = causes.map(([cause, { code, words, who, action }]): FailingCheck => {
    const effectIfReady = isFault(cause) ? 'degrades' : 'warns';
    return {
      code,
      words,
      remedy: action?.words ?? 'wait',
      peers: who.filter((each) => each !== name),
      effect: findNotReadyCause([cause], report) ? 'blocks' : effectIfReady,
      isOfReplica: true,
      isAlerting: false,
    };
  });

  return [
    ...runChecks(blockingChecks, facts, 'blocks'),
    ...ofReplica.filter(({ effect }) => effect === 'blocks'),
    ...runChecks(resultChecks, facts, 'blocks'),
    ...ofReplica.filter(({ effect }) => effect !== 'blocks'),
    ...runChecks(degradingChecks, facts, 'degrades'),
    ...runChecks(warningChecks, facts, 'warns'),
  ]
    .slice(0, CHECKS_MAX)
    .map(toPrintableCheck);
}

function runChecks(checks: readonly Check[], facts: NodeFacts, effect: FailingCheck['effect']): FailingCheck[] {
  return checks.flatMap(({ code, find, remedy: usualRemedy = '' }) => {
    const found = find(facts);
    if (!found) return [];

    const { words, remedy = usualRemedy, peers = [] }: Finding = typeof found === 'string' ? { words: found } : found;
    return { code, words, remedy, peers, effect, isOfReplica: false, isAlerting: false };
  });
}

/** [WHY-27] [WHY-31] Returns the health of a node. `stuckMs`: for how long `isStuck` has been true. */
export function assessNode(facts: NodeFacts, stuckMs: number): NodeHealth {
  const { report, users, selfRequest } = facts;
  const checks = listFailingChecks(facts);

  const anybody: Activity = report.service?.activity ?? { lastSuccessMsAgo: null, refusals: [] };
  const activity = users ? { ...anybody, lastSuccessMsAgo: users.servedMsAgo } : anybody;
  const servedMsAgo = activity.lastSuccessMsAgo ?? Number.POSITIVE_INFINITY;

  // A proxy that verifies no certificate, or an old connection, may still serve users.
  const callMs = selfRequest?.isCrowded === false ? selfRequest.ms : 0;
  const isServedAnyway = servedMsAgo < Math.min(callMs, users?.memoryMs ?? MEMORY_MS);
  const failingMs = Math.round(Math.max(users?.failing?.ms ?? 0, isServedAnyway ? 0 : callMs, stuckMs));

  let code: NodeHealth['code'] = servedMsAgo < MEMORY_MS ? 'served' : 'idle';
  if (checks.some(({ effect }) => effect === 'blocks')) code = 'partial';
  if (failingMs >= Math.max(OUTAGE_MS, overdueMs(report.explanation.baseTimeoutMs))) code = 'stopped';
  return { code, failingMs, activity, checks };
}
