// Turns an event of the core into a line of the node's log.
//
// The fields are for programs, and `type` and `view` mean the same under every protocol. Members are named, because a
// member's number is valid for one epoch only. Under Paxos and Raft, a line about leadership also has the true `ballot`
// or `term`, and a sentence in that protocol's words as its message.

import type { ReplicaId } from '../../protocol/base/types.ts';
import type { CoreEvent } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { describeStepDown, isCrashFault, vocabularyOfEpoch } from '../inspect/why/vocabulary.ts';

/** Returns the fields and the message. `self` is the replica whose core has emitted the event. */
export function logLineOf(event: CoreEvent, document: EpochDocument, self: ReplicaId): [object, string] {
  const nameOf = (id: ReplicaId) => document.members[id]?.name ?? `replica ${id}`;
  const vocabulary = vocabularyOfEpoch(document);
  const { period } = vocabulary;
  switch (event.type) {
    case 'transferring-leadership':
      return [{ ...event, to: nameOf(event.to) }, event.type];
    case 'view-change-started': {
      if (!isCrashFault(vocabulary)) return [event, event.type];
      // Under Raft too, this event has the plain term.
      return [{ ...event, [period]: event.view }, `${nameOf(self)} is a candidate in ${period} ${event.view}`];
    }
    case 'view-entered': {
      const fields = { ...event, primary: nameOf(event.primary) };
      if (!isCrashFault(vocabulary)) return [fields, event.type];
      const number = vocabulary.numberOf(event.view);
      return [{ ...fields, [period]: number }, `${fields.primary} leads ${period} ${number}`];
    }
    case 'stepped-down': {
      const number = vocabulary.numberOf(event.view);
      return [{ ...event, [period]: number }, describeStepDown(nameOf(self), number, event.reason, vocabulary)];
    }
    default:
      return [event, event.type];
  }
}
