// Generates docs/reference/causes.md: one row for each code of `synod why`.
//
// Colours, holding times and fixed remedies come from the product's tables. The product has no general description of a
// code, only sentences about single cases, so the meanings are in this file. So is each remedy that the product chooses
// case by case. The types of the tables below make the compiler ask for a missing row, and refuse a surplus one.

import type { FindingCode } from '../../daemon/inspect/reports/health-checker.ts';
import type { IncidentCode } from '../../daemon/inspect/reports/incidents.ts';
import type { networkChecks } from '../../daemon/inspect/reports/network-checks.ts';
import { remedyOf } from '../../daemon/inspect/reports/overview.ts';
import type { NodeDownCode } from '../../daemon/inspect/reports/own-node.ts';
import type { NetworkCause, ReplicaCause } from '../../daemon/inspect/why/causes.ts';
import {
  blockingChecks,
  degradingChecks,
  holdingMsOf,
  resultChecks,
  warningChecks,
} from '../../daemon/inspect/why/checks.ts';
import { type ReasonCode, reasonCodes } from '../../daemon/inspect/why/connection-failures.ts';
import { isFault, notReadyCodes } from '../../daemon/inspect/why/diagnosis.ts';
import { connectionRemedies } from '../../daemon/inspect/why/words.ts';
import { code as codeSpan, page, table } from './markdown.ts';

type Description = readonly [meaning: string, remedy: string];
type Check = (typeof blockingChecks | typeof resultChecks | typeof degradingChecks | typeof warningChecks)[number];
/** A check with a fixed remedy needs only its meaning. */
type CheckDescriptions = { [Each in Check as Each['code']]: Each extends { remedy: string } ? string : Description };

const LOOK_AT_LOGS = 'look at the logs of those members';
const AWAIT_NEW_LEADER = 'wait, because the leader will soon be replaced';
const REPLACE_TLS_FILES = 'replace the files of `http.tls`';
const FREE_PORT = 'stop the program that holds the port';

const replicaCauses: Record<ReplicaCause['code'], Description> = {
  quarantine: [
    'The replica may have forgotten votes, so it [does not vote](../manual/recover.md#quarantine).',
    'start the missing members, and then submit',
  ],
  'no-quorum': ['Too few members answer.', 'start as many members as the message says'],
  'observer-cut-off': [
    'This observer reaches no quorum of the members, and no source that does. So it accepts no transactions.',
    'start the members, or check `peers` and the firewall',
  ],
  'working-set': [
    'Under Cheap Paxos, the whole latest working set is down. Only its members know the chosen values, so a majority of others does not help.',
    'start one member of that set',
  ],
  'member-away': ['A quorum answers without these members.', 'start them before another one fails'],
  'not-voting': [
    'These members answer, but their votes have not arrived at most others for a view timeout. A leader that keeps its proposals from a member has the same effect.',
    `${LOOK_AT_LOGS} before another one fails`,
  ],
  'two-proposals': ['The leader has proposed two blocks for one height.', AWAIT_NEW_LEADER],
  'proven-faulty': [
    'Two signed statements of a member contradict each other, which is [evidence](../how-to/handle-evidence.md) of equivocation. The cause lasts while a member has that key.',
    'replace the member; if only its key was stolen, run `synod change member rotate`',
  ],
  'duplicate-process': [
    "[Two processes use one member's key](../manual/monitor.md#detect-two-processes-with-the-same-key), at `addresses`.",
    'stop one, or replace the key',
  ],
  throttled: [
    "These members ask for more than their share of a replica's time, so their messages wait. That is harmless while they catch up or forward for many clients.",
    'if it lasts, ask their operators, or remove those members',
  ],
  'uplink-full': [
    'Transactions have waited for the outgoing bandwidth of these members for 2 s. Meanwhile each member sent at least three quarters of `uplinkMbit`, and its pings waited in a queue. The HTTP API refuses a request at once, with `Retry-After`, if it would spend more than three quarters of its `timeout` in the queue. This is not a fault, and the members stay ready.',
    'add bandwidth, or submit through other members',
  ],
  'uplink-slow': [
    "Within the last minute, this member's full uplink carried less than three quarters of `uplinkMbit` to its peers for 15 s.",
    'add bandwidth, or [lower the parameter](../how-to/size-a-host.md#network-bandwidth)',
  ],
  'link-down': [
    'Two members cannot reach each other, or only with small frames, but each reaches a quorum.',
    'fix the connection',
  ],
  'view-change': [
    'No view is active, because too few members ask for the next one, or its leader does not open it. Under Paxos and Raft, no leader is elected. The node is unready only once the view change is overdue.',
    'look at the named members',
  ],
  'primary-silent': [
    'The leader has sent nothing for three heartbeats.',
    'wait, because the leader is replaced after `viewTimeoutMs`',
  ],
  'proposal-missing': ['Bundles wait, and the leader proposes nothing to this replica.', AWAIT_NEW_LEADER],
  'batch-missing': [
    "Under PBFT, a block waits for a batch of bundles that these members lack. The sentence names the batch, and its owner if a member knows that. A faulty member can hold up an honest member's batch, so the owner need not be at fault. [A signed change](../manual/change-members.md#if-the-removal-of-a-member-is-stuck) is ordered all the same.",
    'look at the logs and connections of those members',
  ],
  'votes-missing': ['These members answer, but do not vote for an accepted block.', LOOK_AT_LOGS],
  'checkpoint-missing': ['Four checkpoint intervals are full, and these members have not signed.', LOOK_AT_LOGS],
  'block-missing': [
    'The signers of a certified block do not send it.',
    'look at the log of the replica that lacks the block',
  ],
  'catching-up': ['The node lags behind, and is catching up.', 'wait'],
  behind: [
    'The node lags behind, and has received no missing data for four timeouts. An observer on a slow connection also shows this between two large frames.',
    'if the height rises, wait; otherwise look at the log, which says whom the node asked and what it refused',
  ],
  'disk-slow': ['A synced write takes half a timeout, or explains why users wait.', 'use a faster disk'],
  'disk-low': [
    'The disks of these members are nearly full. Up to f (`lowMax`) such members are a warning. With more, only changes of the network and of grants are ordered. A disk has room again with 1.5 times `diskReserveMiB` free.',
    'enlarge the volume, delete other files, or lower `retainMiB` unless `log-pinned` is named too',
  ],
  application: [
    'The applications of these members are not healthy. Voting goes on.',
    'look up [the stage](../applications/run-an-application.md)',
  ],
  'app-slow': [
    'A block or a query waits `ms` for the applications of these members.',
    "look at their hosts' load, and at what the application does",
  ],
  unproved: [
    'Too few members have lately signed the state of these nodes, so the nodes prove nothing.',
    'look at the logs of those nodes',
  ],
  damaged: [
    "A `part` of this node's stored data is [damaged](../manual/recover.md#automatic-repair-of-data-corruption), and `what` names the data. The node is unready only if it has lost its [tokens](../manual/tokens.md#import-tokens-on-a-new-host), or its last writes under Paxos or Raft.",
    'follow the action `repair`, which says whether the node repairs the data automatically',
  ],
  'log-pinned': [
    'The application keeps the log beyond its limits: the `whole` log, or the blocks above its `durable` height.',
    'see [pruning with an application](../applications/operate.md#pruning-with-an-application)',
  ],
  'app-split': [
    'The application hashes differ since `height`, and `groups` says who agrees with whom. If no group is a quorum, nothing is certified.',
    '[rebuild the wrong states](../applications/run-an-application.md)',
  ],
  'clock-off': [
    "This replica's clock differs from the others by more than `timeDriftMsMax`. Ordering does not wait for that clock. If half of the clocks differ from the other half, none is named.",
    'run NTP',
  ],
  'proposal-misdated': [
    'The time of the next block is too far from the clocks, so nobody votes for it.',
    AWAIT_NEW_LEADER,
  ],
  'primary-slow': [
    "Bundles or blocks often wait too long, and the leader's delay counter is a quarter full. If that goes on, [the leader is replaced](../explain/view-changes.md) (PACE-2).",
    "look at the leader's load",
  ],
  'leader-suspected': [
    'Under Paxos or Raft, the members in `from` [suspect the leader](../protocols/consensus-state.md#a-suspected-leader), because work waits too long. With the `stage` `deciding`, blocks are still decided, and with `stuck` none is.',
    "with `deciding`, look at the leader's load; with `stuck`, look at its disk and at the MTU",
  ],
  stalled: [
    "This replica's own event loop or disk blocked it a moment ago. The replica does not blame others for that time.",
    "look at the host's load and disk",
  ],
  draining: ['The replica is shutting down.', 'wait'],
};

const networkCauses: Record<NetworkCause['code'], Description> = {
  'cut-off': ['These members run but reach no quorum, while the others do.', 'fix their network'],
  split: [
    'The network is partitioned: enough members run, but no quorum is connected.',
    'fix the network between the groups',
  ],
  'asks-alone': ['These members ask for a view that too few others want, and do not vote meanwhile.', LOOK_AT_LOGS],
  'not-signing': [
    'These members report no trouble, but their signatures of the state do not arrive.',
    `${LOOK_AT_LOGS}, and check their addresses`,
  ],
  'app-missing': [
    'These members run no application, and the others are too few to certify a state.',
    'give them an `appSocket`',
  ],
  'app-code': [
    'These members run other code than the rest, on a chain that names no application.',
    '[name the application](../applications/upgrade-an-application.md)',
  ],
  'recording-missing': [
    'A recording of this replica is missing, but its peers receive its messages. In a live network the code is `report-missing`.',
    "add that replica's recording",
  ],
  unreachable: ['No replica answers.', 'start the members, or check their addresses'],
};

const checks: CheckDescriptions = {
  'api-port-unavailable': [
    'The node [cannot listen on the port for its users](../reference/doctor.md#if-an-http-port-is-taken), and keeps trying.',
    FREE_PORT,
  ],
  'certificate-unusable': [
    "A client would refuse [the node's TLS certificate](../how-to/tls.md), or no handshake succeeds.",
    REPLACE_TLS_FILES,
  ],
  'recovery-missing':
    'The node has accepted the hash of [a recovery](../manual/recover.md#publish-the-recovery-to-clients-and-verifiers), and no node has shown it that recovery.',
  'read-refused': "The members refuse this observer's key, so the observer is not ready.",
  'users-fail':
    "[The node's users](health.md#the-nodes-users) get only failures, or a token has expired and must be rotated. The answer `not-granted` means that the token's grant has ended.",
  'self-request': "The node's call of its own HTTP API fails.",
  'timer-threw': 'A timer of the `Ledger` application has thrown within three minutes, and does not run again.',
  'http-crowded': 'The self-request fails only because other callers hold the connections.',
  'monitor-port-unavailable': [
    'The node cannot listen on the port of its metrics or probes, and keeps trying.',
    FREE_PORT,
  ],
  'certificate-not-reloaded': [
    'New files of `http.tls` were refused, and a restart would lose the old pair.',
    'repair the files',
  ],
  'check-failed': 'The node cannot gather a fact, such as the list of its tokens.',
  'network-degraded':
    "The network's status is neither `idle` nor `served`, and not just `slow` with a full uplink here.",
  'no-failure-tolerated': 'One more failed member would cause an outage.',
  'requests-keep-failing':
    "In every two minutes, some request of the node's users has failed, even if retries succeed.",
  'reader-lags': 'A transaction has waited five minutes for [a reader](../how-to/watch-reader-lag.md).',
  'votes-rarely': 'These members answer, but less than half of their votes arrive.',
  'view-changes': 'There were more than five view changes within 15 minutes, besides those of orderly restarts.',
  'token-due': 'A token [expires within two weeks](../manual/monitor.md#warnings-before-an-expiry), or has expired.',
  'grant-due': 'The grant of a key that this node uses expires within two weeks, or has expired.',
  'certificate-due': ['The certificate or its issuer expires within two weeks.', REPLACE_TLS_FILES],
  'certificate-chain': [
    'A certificate above the issuer is not valid now, which only some old clients notice.',
    REPLACE_TLS_FILES,
  ],
  'clock-drift': 'The clock differs from the others by more than 2 s.',
  'chain-ahead': "The chain's time is [ahead of the clocks](node.md#clocks-clock-skew-and-ntp).",
  'app-diverged': "This node's application differs from the others.",
  'app-restarts': 'The application has failed more than three times within 10 minutes.',
  'disk-nearly-full': "This node's disk is nearly full.",
  'disk-filling': 'The disk will be full within two weeks.',
  'damage-found': 'Corrupt data was found within the last hour.',
  'scrub-old': 'The node has not checked all of its data for a week.',
  'backup-old':
    'The last backup is two days old, or a member has none an hour after its start. A backup without the log does not count.',
};

const START_NODE = 'start the node, or read its log';
const nodesDown: Record<NodeDownCode, Description> = {
  'node-down': ['The member of this folder does not run, or gives no signed report.', START_NODE],
  'observer-down': ['The observer of this folder does not run, or gives no signed report.', START_NODE],
};

const findings: Record<FindingCode, string> = {
  fork: 'Two blocks are certified at one height.',
  'false-report': "A proof contradicts the member's signed report. Its reports are ignored for the rest of the epoch.",
  'disputed-report':
    'More than f others contradict the report, which is ignored meanwhile. This is not a proof. Being behind is never disputed, nor is anything in crash-fault mode.',
  accused: 'The named members accuse another one, but show no valid evidence.',
  'report-missing': "The peers receive the member's messages, but the health checker has no usable report.",
  'read-refused': "More than f members refuse the command's key.",
};

const warnings: Record<keyof typeof networkChecks, Description> = {
  healed: ['A member has repaired damaged data within the last day.', "check that member's disk"],
  'one-disk': [
    'Under Cheap Paxos, [acknowledged blocks lie on one disk](../protocols/consensus-state.md#cheap-paxos).',
    'bring another main back',
  ],
  'address-invalid': [
    "The member's address in the epoch is not a valid URL, and counts as no address.",
    'run `synod change member address NAME URL`',
  ],
  versions: ['The members run different versions.', 'finish [the upgrade](../manual/upgrade.md)'],
  keys: ['A change of members needs every operator key.', 'keep a copy of each operator key'],
  'proofs-swell': [
    'Under rules 5, one operator alone can make the epoch proofs grow without a limit.',
    'upgrade all nodes and clients, and [activate rules 6](../manual/upgrade.md)',
  ],
  'own-changes-limit': [
    "Under rules 6, the last eight or more epochs began with single-operator changes. From 16 on, the named members' operators need a quorum for a further one.",
    'see [changes by one operator](../manual/change-members.md#changes-by-one-operator)',
  ],
};

const connectionFailures: Record<ReasonCode, string> = {
  'unknown-recovery':
    'The operators have signed [a recovery](../manual/recover.md#recover-from-quorum-loss) that the reporting replica has not accepted.',
  'wire-format': 'The two builds share no wire format, so the older one needs an upgrade.',
  'other-chain': "A node with another genesis document answers at the member's address.",
  'other-history':
    'The two members are in different histories, and count no vote of each other. One has [missed a recovery](../protocols/operate.md#old-members-under-paxos-or-raft).',
  'wrong-key': 'Another key answers at that address. The address is wrong, or one end has missed a change of keys.',
  'key-refused':
    "The member does not recognise the reporting replica's key as a member's key, because one end has missed an epoch.",
  'name-unknown': 'The host name is not found, or no name server answers.',
  'certificate-expired': "The certificate of the member's TLS proxy has expired.",
  'certificate-invalid':
    "The certificate of the member's TLS proxy has another name or an unknown issuer, or is not valid yet.",
  'small-frames': 'Handshakes succeed, but full packets are lost, for example in a tunnel.',
  refused:
    'Nothing listens at the address, or behind its proxy. If the process has failed, `synod why` in its folder quotes the error.',
  'no-answer': 'The host is down, the process hangs, or the network drops everything.',
  'no-address':
    "The reporting replica cannot dial the member, and the member has not dialled. That member's own report has the reason.",
};

const incidents: Record<IncidentCode, Description> = {
  'not-running': ['The node did not run.', "read the node's log"],
  'cause-unknown': ['The status was not green, and its first line named no cause.', "read the node's log"],
};

interface Row {
  readonly code: string;
  readonly place: 'node' | 'folder' | 'network' | 'warning' | 'connection' | 'incident';
  /** Absent if the code does not decide a colour. */
  readonly colour?: string | undefined;
  readonly description: Description;
}

const rowsOf = (descriptions: Record<string, Description>, place: Row['place'], colour?: string): Row[] =>
  Object.entries(descriptions).map(([code, description]) => ({ code, place, colour, description }));

const rowsOfChecks = (list: readonly Check[], colour: string): Row[] =>
  list.map((check) => {
    // The casts repeat what `CheckDescriptions` demands.
    const given = checks[check.code];
    const description = 'remedy' in check ? ([given as string, check.remedy] as const) : (given as Description);
    return { code: check.code, place: 'node', colour, description };
  });

function colourOfCause(code: string): string {
  if (!isFault({ code })) return 'green';
  return notReadyCodes.some((each) => each === code) ? 'amber, unready' : 'amber';
}

const listRows = (): Row[] => [
  ...rowsOf(replicaCauses, 'node').map((row) => ({ ...row, colour: colourOfCause(row.code) })),
  ...rowsOfChecks([...blockingChecks, ...resultChecks], 'amber, then red'),
  ...rowsOfChecks(degradingChecks, 'amber'),
  ...rowsOfChecks(warningChecks, 'green'),
  ...rowsOf(nodesDown, 'folder', 'red'),
  ...rowsOf(networkCauses, 'network', 'amber'),
  // The cast: these are the keys of a literal.
  ...(Object.keys(findings) as FindingCode[]).map(
    (code): Row => ({
      code,
      place: 'network',
      colour: code === 'fork' ? 'red' : 'amber',
      description: [findings[code], remedyOf({ code, who: ['NAME'], words: '' })],
    }),
  ),
  ...rowsOf(warnings, 'warning', 'green'),
  ...reasonCodes.map(
    (code): Row => ({
      code,
      place: 'connection',
      description: [connectionFailures[code], connectionRemedies[code].replace('{any}', 'NAME')],
    }),
  ),
  ...rowsOf(incidents, 'incident'),
];

function formatHoldingTime(ms: number): string {
  if (ms < 60_000) return `${ms / 1_000} s`;
  return ms < 3_600_000 ? `${ms / 60_000} min` : `${ms / 3_600_000} h`;
}

/** Returns the cells for one code. If the code appears in several places, each text says to which place it applies. */
function formatCells(code: string, rows: readonly Row[]): string[] {
  const cellOf = (textOf: (row: Row) => string) =>
    rows.map((row) => (rows.length > 1 ? `*${row.place}:* ${textOf(row)}` : textOf(row))).join(' ');
  return [
    codeSpan(code),
    rows.map(({ place }) => place).join('; '),
    rows.map(({ colour }) => colour).join('; '),
    rows.some(({ place }) => place === 'node') ? formatHoldingTime(holdingMsOf(code)) : '',
    cellOf(({ description: [meaning] }) => meaning),
    cellOf(({ description: [, remedy] }) => `${remedy.replace(/[a-z]/, (first) => first.toUpperCase())}.`),
  ];
}

const INTRODUCTION = `\`synod why\` prints these codes in brackets.
[The health status](health.md) explains the first line, the exit code and the JSON.

The column "where" says where a code appears:

- **node**: A check that each node evaluates once a second. The log has \`a check fails\` after 3 s, and later \`a check passes again\`.
  If the check has failed for its *holding time*, \`synod_check_failing\` is 1, and [an alert](../manual/monitor.md#prometheus-alerts-and-grafana-dashboard) warns.
  A member's trouble with ordering is also a cause in the status of the network.
- **folder**: A command in a node's folder finds that the node gives no report.
- **network**: A cause that follows from the reports of all members.
- **warning**: A line below the headline, and an item of \`warnings\` in the JSON.
- **connection**: The reason that \`no-quorum\`, \`member-away\`, \`primary-silent\`, \`cut-off\`, \`split\` or \`link-down\` gives for a failed connection.
  The log has each change of a reason once, in the line \`connection fails\`, with the system's own error as \`problem\`.
  None of these reasons requires replacing a member or a key.
- **incident**: Only [a past incident](../how-to/watch-the-console.md#incident-history) has this code.

The colour is the best status that is possible beside the code; the status is worse if users are not served.
So a green code does not hold up a rolling restart, and \`synod why\` prints a green check as a warning after its holding time.
"Unready" means that \`/readyz\` can fail with this code, which [can turn the node red](health.md#the-status-of-a-node).

The codes use PBFT's words under every protocol, so \`primary\` means the leader, and \`view-change\` also means an election.
A replica blames its own disk before it blames others, and for a network only the root cause is named.
A member *answers* if it is connected, and has sent a message within two view timeouts.
A wait of at most half a view timeout is not reported as a cause, and no member is blamed for voting for another block.
If fewer than f+1 members blame another one, or give a reason, the sentence names them and says that they claim it (WHY-15).`;

export function causesPage(): string {
  const rows = listRows();
  const codes = [...new Set(rows.map(({ code }) => code))].sort();
  const cells = codes.map((code) =>
    formatCells(
      code,
      rows.filter((row) => row.code === code),
    ),
  );
  return page('Diagnosis codes: causes and remedies', '`daemon/inspect/` and `test/references/causes.ts`', [
    INTRODUCTION,
    '## Causes and remedies',
    table(['code', 'where', 'colour', 'holding time', 'meaning', 'remedy'], cells),
  ]);
}
