// Notices that two processes use one member's key, for example after a host was cloned. Such twins can sign conflicting
// votes. This file only reports them, and refuses no connection.
//
// Each process begins its handshake nonces with its own random stamp, which the key signs. Two stamps alone prove
// nothing, because a restart also brings a new stamp. Two processes count as concurrent only if each has answered a
// challenge that was made after the other one was first seen.

import { randomBytes } from 'node:crypto';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';

const TAG = Buffer.from('proc');
const STAMP_BYTES = 12;
const PROCESSES_MAX = 8;
/** A refused process dials again several times within this time. */
export const FORGET_MS = 20_000;

/** Returns the source of one process's nonces. */
export function createStampedNonceSource(): () => Bytes {
  const stamp = Buffer.concat([TAG, randomBytes(STAMP_BYTES - TAG.length)]);
  return () => Buffer.concat([stamp, randomBytes(32 - STAMP_BYTES)]);
}

/** Returns the stamp in a nonce, or '' if it has none. So all processes without a stamp count as one. */
export const processStampOf = (nonce: Bytes): string =>
  equalBytes(nonce.subarray(0, TAG.length), TAG) ? toHex(nonce.subarray(0, STAMP_BYTES)) : '';

export interface Sighting {
  readonly stamp: string;
  readonly ip: string;
  /** The process answered a challenge that was made at this time or later. */
  readonly provenAt: number;
}

/** The recent processes of one key. */
export class ProcessTracker {
  readonly #seen = new Map<string, { readonly ip: string; readonly firstAt: number; readonly provenAt: number }>();

  recordSighting({ stamp, ip, provenAt }: Sighting, now: number): void {
    const known = this.#seen.get(stamp) ?? { firstAt: now, provenAt };
    this.#seen.delete(stamp);
    this.#seen.set(stamp, { ip, firstAt: known.firstAt, provenAt: Math.max(provenAt, known.provenAt) });
    if (this.#seen.size > PROCESSES_MAX) this.#seen.delete(this.#seen.keys().next().value!);
  }

  /**
   * Returns the addresses of processes that ran at the same time.
   * Late packets of a dead process answer no new challenge.
   */
  findConcurrentAddresses(now: number): string[] {
    const recent = [...this.#seen.values()].filter(({ provenAt }) => now - provenAt < FORGET_MS);
    const overlapping = recent.filter((a) =>
      recent.some((b) => a !== b && a.provenAt > b.firstAt && b.provenAt > a.firstAt),
    );
    return [...new Set(overlapping.map(({ ip }) => ip))].sort();
  }
}
