// A node's incidents of the last seven days, and the comparison of all members' lists. It answers "what happened last
// night?" when the network is well again. No I/O: daemon/telemetry/ stores the list.
//
// Each member and observer looks at its overview about once a second. A trouble goes through these states:
//   seen    It has lasted less than 3 s in all, and is not listed. Every start has such a trouble.
//   open    It is listed. If it returns within 60 s, it continues the same incident, unless the node's users
//           then fail for another cause.
//   closed  It has been absent for 60 s.
// All causes of one outage form one incident, named after the cause that led for the longest time. Troubles that users
// do not notice are kept apart by cause, so a warning that lasts for days hides no outage. A gap between two looks
// becomes an incident too: the node did not run.
//
// The list has at most 100 incidents, and the least grave one makes room. Durations come from the monotonic clock. If
// the wall clock is set, the stored times move with it.
//
// Any member's list may be a lie, so the lists are compared. Incidents with the same cause that overlap in time form a
// group, with at most one from each member. A group of f + 1 members is confirmed, and each of its figures is one that
// f + 1 members reach. So liars can neither invent a confirmed incident nor make one look worse. A smaller group is
// shown as a claim, with the names of its sources.
//
// One event, such as a rolling upgrade, has many causes in a row. So brief warnings within a minute are told as one.
// A trouble that still lasts is named after its own cause, and takes in only warnings about the same members.
// Otherwise a member that is down now would hide behind one that is back. A warning that users did not notice is told
// only for the time before and after an outage.
//
// Example: of four members, three report an outage with waits of 20 s, 21 s and 900 s.
// The confirmed incident shows 21 s.

import { z } from 'zod';
import { printable, printableUpTo } from '../../../protocol/base/printable.ts';
import { withOnlyFieldsOf } from '../answer-fields.ts';
import { type ServiceCode, serviceCodes } from '../why/health-types.ts';
import { formatDuration } from '../why/words.ts';
import type { NetworkOverview } from './feed.ts';

/** The codes that only an incident has. Any other incident has the code of its cause. */
export type IncidentCode = 'not-running' | 'cause-unknown';

export const INCIDENTS_MAX = 100;
export const INCIDENT_AGE_MS_MAX = 7 * 86_400_000;
/** A shorter trouble is no incident. Every start has one, while the node connects. */
const TROUBLE_MS_MIN = 3_000;
/** A trouble that returns within this time continues its incident. */
export const QUIET_MS = 60_000;
/** A longer warning is an event of its own. */
const BRIEF_MS = 300_000;
/** A node that has not looked for this long did not run. */
const GAP_MS = 5_000;
/** If the two clocks differ by more than this between two looks, the wall clock was set. */
const CLOCK_STEP_MS = 1_000;
/** A cause's description is final after this time, because later descriptions may be about the recovery. */
const WORDS_MS = 15_000;
const CAUSES_MAX = 32;
const WHO_MAX = 16;
const WORDS_MAX = 400;

const count = z.int().min(0);
const time = count.max(2 ** 48).describe('Milliseconds since 1970.');

const incidentSchema = z.object({
  began: time,
  ended: time.describe('The last time at which the trouble was seen.'),
  level: z.enum(['warning', 'stopped']),
  code: z.string().max(64).describe('The cause that ranked first for the longest time.'),
  who: z.array(z.string().max(64)).max(WHO_MAX),
  words: z.string().max(WORDS_MAX),
  service: z.enum(serviceCodes).nullable().describe('The worst health status. Null while the node did not run.'),
  waitedMs: count.describe('The longest wait.'),
  // Members of release 0.5 refuse a list without this field.
  unserved: count.describe('Always 0.'),
});

/** A stored incident may have the code `lapsed`, which meant that no requests arrived. */
const storedIncidentSchema = incidentSchema.extend({
  service: z.preprocess((code) => (code === 'lapsed' ? 'idle' : code), incidentSchema.shape.service),
});

/** The list of one node, on disk and on the wire. `at` is that node's present time. */
export const incidentListSchema = z.object({ at: time, incidents: z.array(storedIncidentSchema).max(INCIDENTS_MAX) });

const mergedIncidentSchema = incidentSchema.extend({
  isOpen: z.boolean(),
  felt: z.string().describe('The impact on users, as a sentence.'),
  accordingTo: z.array(z.string()).describe('The members that report the incident, if they are too few to confirm it.'),
});
export const mergedIncidentsSchema = incidentListSchema.extend({ incidents: z.array(mergedIncidentSchema) });

export type StoredIncident = z.output<typeof incidentSchema>;
export type IncidentList = z.output<typeof incidentListSchema>;
export type MergedIncidents = z.output<typeof mergedIncidentsSchema>;

const serviceRankOf = (service: ServiceCode | null): number => (service === null ? -1 : serviceCodes.indexOf(service));

/** 2: an outage. 1: users noticed. 0: they were served, or this node does not know. */
const severityOf = ({ level, service }: StoredIncident): number =>
  level === 'stopped' ? 2 : Number(serviceRankOf(service) > serviceRankOf('served'));

/**
 * Returns the key under which troubles form one incident. Troubles that users notice are joined, whatever their causes.
 * Other troubles are kept apart, so that a warning of days hides nothing.
 */
const incidentKeyOf = (incident: StoredIncident): string =>
  String(severityOf(incident) || `${incident.code} ${incident.who}`);

const durationOf = ({ began, ended }: StoredIncident): number => ended - began;

/** Returns the status that users have felt: the network's, unless this node's users have failed. */
function feltStatusOf({ level, service, node }: Pick<NetworkOverview, 'level' | 'service' | 'node'>): ServiceCode {
  if (node === undefined) return service.code;
  if (level === 'stopped') return node.code;

  return node.checks.some(({ code }) => code === 'users-fail') ? 'partial' : service.code;
}

interface OpenIncident {
  readonly incident: StoredIncident;
  /** For how long each cause has led. */
  readonly causes: Map<string, number>;
  troubleMs: number;
}

/** Builds one node's list of incidents from its network overviews. The top of this file gives the rules. */
export class IncidentTracker {
  readonly #name: string;
  readonly #log: (event: 'began' | 'ended', incident: StoredIncident) => void;
  readonly #open = new Map<string, OpenIncident>();
  #incidents: StoredIncident[];
  /** The last look, by the wall clock and by the monotonic one. */
  #at: number;
  #mono: number | null = null;

  /** `stored.at` is the last time at which the node is known to have run. */
  constructor(name: string, stored: IncidentList, log: (event: 'began' | 'ended', incident: StoredIncident) => void) {
    this.#name = name;
    this.#log = log;
    this.#incidents = stored.incidents;
    this.#at = stored.at;
    for (const incident of this.#incidents.filter(({ ended }) => stored.at - ended <= QUIET_MS)) {
      const causes = new Map([[`${incident.code} ${incident.who}`, durationOf(incident)]]);
      this.#open.set(incidentKeyOf(incident), { incident, causes, troubleMs: TROUBLE_MS_MIN });
    }
  }

  get list(): IncidentList {
    return { at: this.#at, incidents: this.#incidents };
  }

  /** Call this about once a second, with the wall clock and the monotonic one. */
  recordOverview(
    overview: Pick<NetworkOverview, 'level' | 'headline' | 'causes' | 'service' | 'state' | 'node'>,
    at: number,
    mono: number,
  ): void {
    const ms = Math.round(this.#mono === null ? Math.max(0, at - this.#at) : mono - this.#mono);
    // If the clock was set, the past moves with it, so that ages and durations stay right.
    const step = at - this.#at - ms;
    if (Math.abs(step) > CLOCK_STEP_MS)
      for (const incident of new Set([...this.#incidents, ...[...this.#open.values()].map((open) => open.incident)]))
        [incident.began, incident.ended] = [Math.max(0, incident.began + step), Math.max(0, incident.ended + step)];
    [this.#at, this.#mono] = [at, mono];

    const span = { began: Math.max(0, at - ms), ended: at };
    if (ms > GAP_MS) {
      const cause = {
        code: 'not-running' satisfies IncidentCode,
        who: [this.#name],
        words: `${this.#name} did not run`,
      };
      this.#openOrExtendIncident({ ...span, level: 'warning', ...cause, service: null, waitedMs: 0, unserved: 0 }, ms);
    } else if (overview.level !== 'well') {
      const { level, headline, causes, service, state, node } = overview;
      const cause = causes.find(({ words }) => headline.includes(words));
      const { code, who, words } = cause ?? {
        code: 'cause-unknown' satisfies IncidentCode,
        who: [],
        words: 'the cause is unknown',
      };
      const named = { code, who: who.slice(0, WHO_MAX), words: words.slice(0, WORDS_MAX) };
      const waits = [
        service.waitingMs,
        service.commitMs ?? 0,
        service.code === 'uncertified' ? (state?.waitingMs ?? 0) : 0,
      ];
      const felt = { service: feltStatusOf(overview), waitedMs: Math.round(Math.max(...waits)) };
      const seen = { ...span, level, ...named, ...felt, unserved: 0 };

      if (level === 'stopped' && node?.failingMs) this.#recordOwnOutage(seen, ms, node.failingMs);
      else this.#openOrExtendIncident(seen, ms);
    }

    for (const [kind, { incident }] of this.#open)
      if (at - incident.ended > QUIET_MS) this.#closeIncident(kind, incident);
  }

  /** [WHY-32] An outage of this node turns red only after some seconds, but it began with its first failure. */
  #recordOwnOutage(seen: StoredIncident, ms: number, failingMs: number): void {
    const kind = incidentKeyOf(seen);
    const before = this.#open.get(kind);
    const began = Math.max(0, seen.ended - Math.max(ms, failingMs));

    // If users were served in between, a new cause is a new outage, and must not vanish behind the longer one.
    const isAnother = before && began > before.incident.ended && !before.causes.has(`${seen.code} ${seen.who}`);
    if (isAnother) this.#closeIncident(kind, before.incident);

    if (this.#open.has(kind)) this.#openOrExtendIncident(seen, ms);
    else this.#openOrExtendIncident({ ...seen, began }, seen.ended - began);
  }

  #openOrExtendIncident(seen: StoredIncident, ms: number): void {
    const kind = incidentKeyOf(seen);
    const before = this.#open.get(kind);
    if (before && seen.began - before.incident.ended > QUIET_MS) this.#closeIncident(kind, before.incident);
    const open = this.#open.get(kind) ?? { incident: seen, causes: new Map<string, number>(), troubleMs: 0 };
    this.#open.set(kind, open);
    const { incident, causes } = open;

    // A blip long before, such as at the start of the node, must not date the incident.
    if (open.troubleMs < TROUBLE_MS_MIN && seen.began - incident.ended > GAP_MS) incident.began = seen.began;

    const { code, who, words } = seen;
    const key = `${code} ${who}`;
    if (code !== 'cause-unknown' && (causes.has(key) || causes.size < CAUSES_MAX))
      causes.set(key, (causes.get(key) ?? 0) + ms);
    const isSettled = key === `${incident.code} ${incident.who}` && (causes.get(key) ?? 0) > WORDS_MS;
    if (!isSettled && causes.get(key) === Math.max(...causes.values())) Object.assign(incident, { code, who, words });

    if (serviceRankOf(seen.service) > serviceRankOf(incident.service)) incident.service = seen.service;
    incident.ended = seen.ended;
    incident.waitedMs = Math.max(incident.waitedMs, seen.waitedMs);

    open.troubleMs += ms;
    const hasJustBecomeIncident = open.troubleMs >= TROUBLE_MS_MIN && open.troubleMs - ms < TROUBLE_MS_MIN;
    if (hasJustBecomeIncident) this.#addIncident(incident);
  }

  /**
   * Adds the incident to the list, and makes room for it. Only a new incident deletes old ones, so a clock that is
   * wrong at a calm start deletes none.
   */
  #addIncident(incident: StoredIncident): void {
    const kept = this.#incidents.filter(({ ended }) => this.#at - ended <= INCIDENT_AGE_MS_MAX);
    const [least] = kept.toSorted((a, b) => severityOf(a) - severityOf(b) || a.ended - b.ended);
    this.#incidents = [...kept.filter((each) => kept.length < INCIDENTS_MAX || each !== least), incident];
    this.#log('began', incident);
  }

  #closeIncident(kind: string, incident: StoredIncident): void {
    this.#open.delete(kind);
    if (this.#incidents.includes(incident)) this.#log('ended', incident);
  }
}

/** True if the incident is only the beginning or the end of a graver one. */
function isPartOf(incident: StoredIncident, graver: StoredIncident): boolean {
  const isWithin = incident.began >= graver.began - 2 * GAP_MS && incident.ended <= graver.ended + 2 * GAP_MS;
  return isWithin && incident.service !== null && severityOf(incident) < severityOf(graver);
}

const splitClauses = (words: string): string[] => words.split('; ', 8);
const FIGURES = /(^| )\d[\d.,]*( (ms|s|min|h|days)\b)?/g;

/** Joins the members' lists, by name. Confirmed incidents come first, and among them the newest. */
export function mergeIncidentLists(
  lists: ReadonlyMap<string, IncidentList>,
  oneHonest: number,
  now: number,
): MergedIncidents {
  const all = [...lists].flatMap(([by, { at, incidents }]) => {
    // Shift the member's times to this clock. A small difference is only the age of the answer, and is ignored.
    const toLocalTime = (time: number) =>
      Math.min(now, Math.max(0, Math.abs(now - at) > 2 * GAP_MS ? time + now - at : time));
    return incidents
      .filter((each) => at - each.ended <= INCIDENT_AGE_MS_MAX && !incidents.some((other) => isPartOf(each, other)))
      .map((each) => ({
        ...each,
        by,
        shapes: splitClauses(each.words).map((clause) => clause.replace(FIGURES, '')),
        began: toLocalTime(each.began),
        ended: toLocalTime(each.ended),
        isOpen: at - each.ended < TROUBLE_MS_MIN,
      }));
  });

  const alike = new Map<string, (typeof all)[]>();
  for (const each of all.sort((a, b) => durationOf(b) - durationOf(a))) {
    const key = `${severityOf(each)} ${each.code} ${each.who} ${each.shapes[0]}`;
    const groups = alike.get(key) ?? [];
    const canMergeWith = (other: typeof each) =>
      other.by !== each.by && Math.max(other.began, each.began) - Math.min(other.ended, each.ended) <= GAP_MS;
    const group = groups.find((members) => members.every(canMergeWith));
    group?.push(each);
    alike.set(key, group ? groups : [...groups, [each]]);
  }

  const incidents = [...alike.values()].flat().map((group) => {
    /** Returns a figure that at least one honest member reaches. */
    const highestConfirmed = (figure: (each: (typeof all)[number]) => number) =>
      group.map(figure).sort((a, b) => b - a)[Math.min(oneHonest, group.length) - 1]!;
    const { level, code, who, words, shapes } = group[group.length >> 1]!;
    // A liar must not add words to a confirmed incident.
    const agreed = splitClauses(words).filter(
      (_, i) => highestConfirmed((each) => Number(each.shapes.includes(shapes[i]!))) === 1,
    );

    const began = -highestConfirmed((each) => -each.began);
    const incident = {
      began,
      ended: Math.max(
        began,
        highestConfirmed((each) => each.ended),
      ),
      level,
      code: printable(code),
      who: who.map(printable),
      words: printableUpTo(WORDS_MAX)(agreed.join('; ')),
      service: serviceCodes[highestConfirmed((each) => serviceRankOf(each.service))] ?? null,
      waitedMs: highestConfirmed((each) => each.waitedMs),
      unserved: 0,
    };

    const accordingTo = group.length < oneHonest ? group.map(({ by }) => by) : [];
    return withOnlyFieldsOf<MergedIncident>()({
      ...incident,
      isOpen: highestConfirmed((each) => Number(each.isOpen)) === 1,
      felt: describeUserImpact(incident),
      accordingTo,
    });
  });

  const events = mergeBriefWarnings(incidents);
  const parts = events.flatMap((event) =>
    severityOf(event) === 0 && event.service ? cutOutages(event, events) : event,
  );
  return { at: now, incidents: parts.sort((a, b) => isClaim(a) - isClaim(b) || b.ended - a.ended) };
}

/** [WHY-32] Returns the parts of a warning that lie outside the outages. A claimed outage cuts no confirmed warning. */
function cutOutages(warning: MergedIncident, events: readonly MergedIncident[]): MergedIncident[] {
  const outages = events.filter(
    ({ level, began, ended }) => level === 'stopped' && began < warning.ended && ended > warning.began,
  );
  const outage = outages.find((each) => isClaim(each) <= isClaim(warning));
  if (outage === undefined) return [outages.length > 0 ? { ...warning, felt: 'a quorum worked' } : warning];

  const parts = [
    { ...warning, ended: outage.began, isOpen: false },
    { ...warning, began: outage.ended },
  ];
  return parts.flatMap((part) => (durationOf(part) < TROUBLE_MS_MIN ? [] : cutOutages(part, events)));
}

type MergedIncident = z.output<typeof mergedIncidentSchema>;

const isClaim = ({ accordingTo }: MergedIncident): number => Number(accordingTo.length > 0);
const isBrief = (each: MergedIncident): boolean =>
  each.level === 'warning' && !each.isOpen && durationOf(each) <= BRIEF_MS;

/** Joins each brief warning to the warning beside it. A claim changes nothing about a confirmed incident. */
function mergeBriefWarnings(incidents: readonly MergedIncident[]): MergedIncident[] {
  const events: MergedIncident[] = [];
  const rank = (each: MergedIncident) => 2 * isClaim(each) + Number(isBrief(each));
  for (const part of incidents.toSorted((a, b) => rank(a) - rank(b) || a.began - b.began)) {
    const isNear = (time: number) => part.began - QUIET_MS <= time && time <= part.ended + QUIET_MS;
    const canMergeWith = ({ began, ended, level, who, isOpen, accordingTo }: MergedIncident) => {
      if (accordingTo.length > 0 && `${accordingTo}` !== `${part.accordingTo}`) return false;
      const namesNoOther = part.who.every((name) => who.includes(name));
      if (isOpen && !namesNoOther) return false;
      const isWithin = began - QUIET_MS <= part.began && part.ended <= ended + QUIET_MS;
      const isRetold = isClaim(part) && part.level === 'warning' && namesNoOther;
      return (isWithin && isRetold) || (level === 'warning' && isBrief(part) && (isNear(began) || isNear(ended)));
    };

    const event = events.find(canMergeWith);
    if (event === undefined) events.push({ ...part });
    else if (event.level === 'warning' && isClaim(event) === isClaim(part))
      Object.assign(event, joinIncidents(event, part));
  }
  return events;
}

function joinIncidents(event: MergedIncident, part: MergedIncident): MergedIncident {
  const others = part.who.filter((name) => !event.who.includes(name));
  const both = {
    ...event,
    began: Math.min(event.began, part.began),
    ended: Math.max(event.ended, part.ended),
    isOpen: event.isOpen || part.isOpen,
    who: [...event.who, ...others].slice(0, WHO_MAX),
    words: others.length > 0 ? `${event.words}; then ${splitClauses(part.words)[0]}`.slice(0, WORDS_MAX) : event.words,
    service: serviceRankOf(part.service) > serviceRankOf(event.service) ? part.service : event.service,
    waitedMs: Math.max(event.waitedMs, part.waitedMs),
  };
  return { ...both, felt: describeUserImpact(both) };
}

const USER_IMPACT: Record<ServiceCode, string> = {
  idle: 'a quorum worked, and no user sent requests',
  served: 'users were served',
  slow: 'service was slow',
  partial: 'some users were not served',
  unknown: 'it is unknown whether users were served',
  uncertified: 'no result could be proved',
  stopped: 'users were not served',
};

function describeUserImpact(incident: StoredIncident): string {
  const { service, waitedMs } = incident;
  if (service === null) return 'its users were not served';
  const waited =
    severityOf(incident) > 0 && waitedMs >= 1_000 ? `, a submission waited at least ${formatDuration(waitedMs)}` : '';
  return `${USER_IMPACT[service]}${waited}`;
}
