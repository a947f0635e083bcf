// A liar that knows nothing of the protocol: a fuzzer with a member's key. It changes fields of its own messages as
// they are on the wire, so every kind of message and every new field is covered. The result is signed correctly. A lie
// that the decoder would refuse is dropped.
//
// A lie lasts for a while, because many lies take effect only when they are repeated. The liar needs no memory for
// that: it seeds its draws with the period of time, the receiver and the kind of message.

import { native } from '../../../crypto/native.ts';
import { decodeMsgpack, encodeMsgpack, type WireValue } from '../../../protocol/base/msgpack.ts';
import type { Parameters } from '../../../protocol/chain/genesis.ts';
import {
  decodePayload,
  encodePayload,
  isRefusal,
  kindNumbers,
  PAYLOAD_BYTES_MAX,
} from '../../../protocol/wire/codec.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { Random, seedOf } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';

const LIMITS = { bytesMax: PAYLOAD_BYTES_MAX, depthMax: 8, valuesMax: PAYLOAD_BYTES_MAX };
/** The probabilities that one more field of the same message is false. Each liar has one. */
const ONE_MORE = [0, 0.25, 0.8];

/**
 * Makes this replica falsify messages from now on.
 * The period, the receiver and the kind of a message determine the lie.
 */
export function falsifyIn(cluster: Cluster, liar: number, seed: number): void {
  const { tamper } = cluster;
  const habits = new Random(seed);
  const periodMs = habits.pick([200, 1_000, 5_000]);
  const share = habits.pick([0.1, 0.4, 0.9]);
  const isSameForAll = habits.chance(0.3);
  const oneMore = habits.pick(ONE_MORE);
  cluster.byzantine.add(liar);
  cluster.tamper = (from, to, original) => {
    const message = tamper === null ? original : tamper(from, to, original);
    if (from !== liar || message === null) return message;
    const period = Math.floor(cluster.now / periodMs);
    const random = new Random(seedOf(seed, period, isSameForAll ? liar : to, kindNumbers[message.kind]));
    // Nothing proves a status, so it is always worth a lie.
    if (message.kind !== 'status' && !random.chance(share)) return message;
    return falsified(message, cluster.nodes[liar]!.epoch.parameters, random, oneMore);
  };
}

/**
 * Returns the message with one false field, or sometimes more. Null if the receiver's decoder would refuse the result.
 */
export function falsified(
  message: ReplicaMessage,
  parameters: Parameters,
  random: Random,
  oneMore = 0,
): ReplicaMessage | null {
  const decoded = decodeMsgpack(encodePayload(message), LIMITS);
  if ('refused' in decoded || !Array.isArray(decoded.value)) return null;
  let fields: readonly WireValue[] = decoded.value;
  do fields = withFalseEntry(fields, random);
  while (random.chance(oneMore));
  const lie = decodePayload(message.kind, encodeMsgpack(fields), { sha256: native.sha256, parameters });
  return isRefusal(lie) ? null : (lie as ReplicaMessage); // of the kind that was asked for
}

function withFalseEntry(list: readonly WireValue[], random: Random): WireValue[] {
  const chosen = random.between(0, list.length - 1);
  return list.map((value, i) => (i === chosen ? falseValue(value, random) : value));
}

/** Returns a value of the same type that is a little or very wrong. A list may also become null. */
export function falseValue(value: WireValue, random: Random): WireValue {
  if (typeof value === 'boolean') return !value;
  if (typeof value === 'number') {
    const lie = random.pick([0, value - 1, value + 1, value + random.between(2, 200), value + 1e9, Infinity]);
    return Math.min(Math.max(0, lie), Number.MAX_SAFE_INTEGER);
  }
  if (value instanceof Uint8Array) {
    const at = random.between(0, value.length - 1);
    const bit = 1 << random.between(0, 7);
    return value.map((byte, i) => (i === at ? byte ^ bit : byte));
  }
  if (value === null || typeof value === 'string') return value;
  if (random.chance(0.6)) return withFalseEntry(value, random);
  return random.pick([
    null,
    [],
    value.slice(1),
    value.slice(0, -1),
    [...value, ...value.slice(-1)],
    value.toReversed(),
  ]);
}
