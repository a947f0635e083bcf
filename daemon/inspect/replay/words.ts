// Describes the inputs and effects of replayed steps, for `synod node replay` and the incident viewer. Each description
// has a kind and fields for programs, and a sentence for people. An input or event without a sentence of its own is
// printed field by field, so a new kind is never hidden.
//
// The caller supplies the members' names. A recording is untrusted, so its free text is made printable first.

import { printable } from '../../../protocol/base/printable.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import type { Audience, CoreEvent, Input, Ready } from '../../../protocol/core.ts';
import { describeMessage, shortHash } from '../../../protocol/wire/describe.ts';
import { formatView, isCrashFault, PBFT_VOCABULARY, type Vocabulary } from '../why/vocabulary.ts';

export type NameOf = (replica: ReplicaId) => string;

/** One input or effect: its kind for programs, and a description for people. */
export interface Description {
  readonly what: string;
  readonly words: string;
  readonly [field: string]: string | number;
}

export function describeInput(input: Input, nameOf: NameOf): Description {
  const what: string = input.type;
  switch (input.type) {
    case 'message': {
      const { sender, message } = input.signed;
      const from = nameOf(sender);
      const via = input.via === undefined ? '' : `, relayed by ${nameOf(input.via)}`;
      return { what, kind: message.kind, from, words: `${from}${via}: ${describeMessage(message)}` };
    }
    case 'own': {
      const { message } = input.signed;
      return { what, kind: message.kind, words: `durable: own ${describeMessage(message)}` };
    }
    case 'refused':
      return { what, kind: input.pledge.kind, words: `the guard refused ${describeMessage(input.pledge)}` };
    case 'bundle': {
      const { transactions, session, sequence, digest } = input.bundle;
      const size = `${transactions.length} transactions`;
      return {
        what,
        words: `a client: bundle of ${size}, session ${session}, sequence ${sequence}, ${shortHash(digest)}`,
      };
    }
    case 'read':
      return { what, id: input.id, words: `a user asks for a read point, number ${input.id}` };
    case 'connected':
    case 'disconnected':
      return { what, peer: nameOf(input.peer), words: `${nameOf(input.peer)} ${what}` };
    case 'retained':
      return { what, lowest: input.lowest, words: `the log begins at height ${input.lowest}` };
    case 'disk':
      return { what, words: input.isLow ? 'its disk is nearly full' : 'its disk has room again' };
    case 'leading':
      return { what, view: input.view, words: `durable: it leads view ${input.view}` };
    case 'transfer-leadership':
      return { what, words: 'a command or a shutdown: if it leads, it must transfer leadership' };
    case 'answered':
      return { what, peer: nameOf(input.peer), words: `answered ${nameOf(input.peer)} with ${input.bytes} bytes` };
    case 'receiving':
      return { what, peer: nameOf(input.peer), words: `a slow frame from ${nameOf(input.peer)} is still arriving` };
    case 'lag':
      return { what, ms: input.ms, words: `its event loop is usually ${input.ms} ms late` };
    case 'stalled':
      return { what, by: input.what, ms: input.ms, words: `held up by its own ${input.what} for ${input.ms} ms` };
    case 'imposed-work':
      return { what, ms: input.ms, words: `the primary and peers in debt have caused ${input.ms} ms of work` };
    case 'wall':
      return {
        what,
        aheadMs: input.aheadMs,
        words: `its wall clock is ${input.aheadMs} ms ahead of its timers' clock`,
      };
    default:
      return { what, words: describeFields(what, input) };
  }
}

/** The fallback for values without their own description. */
function describeFields(name: string, value: object): string {
  const fields = Object.entries(value).filter(([key]) => key !== 'type');
  return printable([name, ...fields.map(([key, each]) => `${key} ${String(each)}`)].join(' '));
}

/** Describes the effects in the order in which a caller must perform them. */
export function describeEffects(ready: Ready, nameOf: NameOf, vocabulary = PBFT_VOCABULARY): Description[] {
  const describeAudience = (whom: Audience) =>
    whom === 'all' ? 'to all' : `to ${(typeof whom === 'number' ? [whom] : whom).map(nameOf).join(', ')}`;
  const descriptions: Description[] = [];

  for (const { from, code, kind } of ready.refusals)
    descriptions.push({
      what: 'refusal',
      from: nameOf(from),
      code,
      kind,
      words: `refuses ${nameOf(from)}'s ${kind}: ${code}`,
    });
  for (const { culprit, first, second } of ready.evidence)
    descriptions.push({
      what: 'evidence',
      culprit: nameOf(culprit),
      words: `evidence against ${nameOf(culprit)}: ${describeMessage(first.message)} and ${describeMessage(second.message)}`,
    });
  for (const event of ready.events)
    descriptions.push({ what: 'event', event: event.type, words: describeEvent(event, nameOf, vocabulary) });

  for (const { block } of ready.deliver) {
    const { height, transactionCount } = block.header;
    const words = `decides height ${height} with ${transactionCount} transactions, ${shortHash(block.hash)}`;
    descriptions.push({ what: 'decided', height, words });
  }
  for (const { digest, code } of ready.admissions)
    descriptions.push({ what: 'admission', code, words: `bundle ${shortHash(digest)}: ${code}` });

  for (const { pledge, to: whom } of ready.pledges) {
    const words = `pledges ${describeMessage(pledge)}${whom === undefined ? '' : ` ${describeAudience(whom)}`}`;
    descriptions.push({ what: 'pledge', kind: pledge.kind, words });
  }
  if (ready.lock !== null) {
    const { view, height } = ready.lock;
    descriptions.push({ what: 'lock', view, height, words: `locks height ${height} of view ${view}` });
  }
  if (ready.lead !== null)
    descriptions.push({ what: 'lead', view: ready.lead, words: `wants to lead view ${ready.lead}` });

  for (const each of ready.send)
    descriptions.push({
      what: 'send',
      kind: each.message.kind,
      words: `sends ${describeMessage(each.message)} ${describeAudience(each.to)}`,
    });
  for (const each of ready.resend)
    descriptions.push({
      what: 'resend',
      kind: each.signed.message.kind,
      words: `retransmits ${describeMessage(each.signed.message)} ${describeAudience(each.to)}`,
    });
  for (const { request, to: whom } of ready.serve)
    descriptions.push({
      what: 'serve',
      kind: request.kind,
      words: `answers ${describeMessage(request)} of ${nameOf(whom)}`,
    });

  if (ready.records.length > 0)
    descriptions.push({ what: 'records', words: `writes ${describeRecords(ready.records)}` });
  return descriptions;
}

function describeRecords(records: readonly LogRecord[]): string {
  const counts = new Map<string, number>();
  for (const { type } of records) counts.set(type, (counts.get(type) ?? 0) + 1);
  return [...counts].map(([type, count]) => (count === 1 ? type : `${count} ${type}`)).join(', ');
}

function describeEvent(event: CoreEvent, nameOf: NameOf, vocabulary: Vocabulary): string {
  switch (event.type) {
    case 'view-change-started':
      // Under Raft too, this event has the plain term.
      return `${isCrashFault(vocabulary) ? 'is a candidate in' : 'asks for'} ${vocabulary.period} ${event.view}: ${printable(event.reason)}`;
    case 'view-entered':
      return `enters ${formatView(event.view, vocabulary)} under ${nameOf(event.primary)}`;
    case 'stepped-down':
      return `stops leading ${formatView(event.view, vocabulary)}: ${event.reason}`;
    case 'transferring-leadership':
      return `transfers leadership to ${nameOf(event.to)}`;
    case 'prepared':
      return `height ${event.height} is prepared in view ${event.view}`;
    case 'checkpoint-stable':
      return `checkpoint ${event.height} is stable`;
    case 'checkpoint-installed':
      return `takes the state at height ${event.height} from its peers`;
    case 'catching-up':
      return `is behind: asks for heights ${event.from} to ${event.to}`;
    case 'caught-up':
      return `has caught up at height ${event.height}`;
    default:
      return describeFields('event', event);
  }
}
