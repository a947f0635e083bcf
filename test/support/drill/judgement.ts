// Holds what synod said against what its users got. witness.ts gathers both, and this file only computes.
//
// There are two rules, and amber breaks neither:
//   - No green during an outage. An outage begins when three users' calls have failed or become overdue, and synod has
//     ten seconds to notice it.
//   - No red and no page without an outage. At least two users must have been in trouble at about that time.
//
// A node also speaks about itself, and a balancer hides one node's outage from the users. So the same rules hold for a
// sighting about one node, with that node's `/readyz` as further evidence:
//   - Green is also wrong if the node has refused `/readyz` from ten seconds before the sighting until after it.
//   - Red is also right if the node has refused `/readyz` at about that time, or if even one user was in trouble.
//
// The rules know nothing of what the drill has broken. If a starved machine makes users wait, that is an outage like
// any other. Each call and each sighting has a beginning and an end, and synod may have judged at any moment between
// them. So a slow witness finds fewer errors, but no false ones.
//
// A user learns late that an outage is over, because the client pauses and the balancer has to probe. So a sighting is
// inside an outage only if the users' next calls, which began after the sighting, have failed too.
//
// Example: three calls begin at 0 s, are overdue at 6 s, and fail at 10 s. The next calls fail at 20 s and at 30 s,
// and then all are served. Green is wrong from 16 s to 20 s. Red is wrong after 60 s.

/** Milliseconds on the witness's monotonic clock. */
interface Span {
  readonly from: number;
  readonly to: number;
}

/** One call of a client. A user makes one call at a time. */
export interface Call extends Span {
  readonly user: string;
  /** A ledger's own refusal is `served`. For a call that is still `open`, `to` is the present. */
  readonly end: 'served' | 'failed' | 'open';
}

export interface Sighting extends Span {
  readonly signal: 'green' | 'amber' | 'red' | 'page';
  /** The source, and what it said. */
  readonly words: string;
  /** Set if the sighting is about this node, and not about the network. */
  readonly node?: string;
}

/** One answer of a node's `/readyz`. */
export interface Probe extends Span {
  readonly node: string;
  readonly isReady: boolean;
}

/** Three view timeouts of the drill's network. */
export const OVERDUE_MS = 6_000;
/** A user pauses for at most this long between two calls, and so may miss this much of an outage. */
export const PAUSE_MS = 2_500;
/** Prometheus scrapes this often, and evaluates its rules this often. */
export const SCRAPE_MS = 5_000;
const NOTICE_MS = 10_000;
/** A node remembers a user's failure for this long. */
const MEMORY_MS = 20_000;
/** For its own status, a node waits for two of the user's pauses. The balancer sends it only a share of the calls. */
const NODE_MEMORY_MS = 60_000;

const countUsers = (calls: readonly Call[]): number => new Set(calls.map(({ user }) => user)).size;

/** True if synod must have known of an outage during the whole sighting. `calls` are sorted by `from`. */
export function isInOutage({ from, to }: Span, calls: readonly Call[]): boolean {
  const failedInTime = calls.filter(
    (call) => call.end === 'failed' && Math.min(call.to, call.from + OVERDUE_MS) + NOTICE_MS <= from,
  );
  const latest = new Map(failedInTime.map((call) => [call.user, call]));
  const lasting = [...latest.values()].filter((first) => {
    const later = calls.filter((call) => call.user === first.user && call.from > first.from);
    return later.find((call) => call.end !== 'failed' || call.from >= to)?.end === 'failed';
  });
  return lasting.length >= 3;
}

/** True if the node was unready during the whole sighting, and long before. `probes` are sorted by `from`. */
function isNodeUnready({ from, to, node }: Sighting, probes: readonly Probe[]): boolean {
  const own = probes.filter((probe) => probe.node === node);
  const first = own.findLastIndex((probe) => probe.to + NOTICE_MS <= from);
  const last = own.findIndex((probe) => probe.from >= to);
  return first >= 0 && last >= 0 && own.slice(first, last + 1).every(({ isReady }) => !isReady);
}

/** True if there was enough trouble to explain an alarm. The members' own trials may notice it before a user. */
function hasReason({ from, to, signal, node }: Sighting, calls: readonly Call[], probes: readonly Probe[]): boolean {
  const memoryMs = node === undefined ? MEMORY_MS : NODE_MEMORY_MS;
  const since = from - memoryMs - NOTICE_MS - (signal === 'page' ? 2 * SCRAPE_MS : 0);
  const troubled = calls.filter((call) => call.end === 'failed' || call.to - call.from >= OVERDUE_MS - PAUSE_MS);
  const users = countUsers(troubled.filter((call) => call.to >= since && call.from <= to + OVERDUE_MS));
  if (node === undefined) return users >= 2;

  const isNear = (probe: Probe) => probe.to >= from - NOTICE_MS && probe.from <= to + OVERDUE_MS;
  return users >= 1 || probes.some((probe) => probe.node === node && !probe.isReady && isNear(probe));
}

/** Returns the sightings that break a rule. */
export function wrongSightings(
  sightings: readonly Sighting[],
  calls: readonly Call[],
  probes: readonly Probe[] = [],
): Sighting[] {
  return sightings.filter((sighting) => {
    if (sighting.signal === 'amber') return false;
    if (sighting.signal === 'green') return isInOutage(sighting, calls) || isNodeUnready(sighting, probes);
    return !hasReason(sighting, calls, probes);
  });
}

/** The part of `GET /v1/health-status` that the witness reads. A node of release 0.5 gives no `node`. */
export interface HealthStatus {
  readonly level: 'well' | 'warning' | 'stopped';
  readonly service: { readonly code: string };
  readonly node?: { readonly code: string };
}

/** Returns what a status says about the network, and what its first line says about the node. */
export function signalsOf({ level, service, node }: HealthStatus): Record<'network' | 'node', Sighting['signal']> {
  const isServed = (code: string) => code === 'idle' || code === 'served';
  const isRed = level === 'stopped';

  // Only the node judges its users, so a network that orders is not called green beside a node that fails them.
  const areBothServing = isServed(service.code) && isServed(node?.code ?? service.code);
  let network: Sighting['signal'] = areBothServing ? 'green' : 'amber';
  if (service.code === 'stopped' || service.code === 'uncertified' || (isRed && !node)) network = 'red';
  if (isRed) return { network, node: 'red' };

  // A warning about something else must not hide that the first sentence says "users are served".
  const isGreen = level === 'well' || areBothServing;
  return { network, node: isGreen ? 'green' : 'amber' };
}
