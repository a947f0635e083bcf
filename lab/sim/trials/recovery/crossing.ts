// The connections between the two histories of a recovery (recovery.ts), and the check `histories-stay-apart`.
//
// Two hosts connect if the epoch of each lists the key of the other, as the handshake demands. A frame then crosses as
// bytes, together with the epoch in which its host has sent it. The receiver's real decoder and inbox decide the rest.
// The real transport also closes a connection to another history (REC-43). That is left out on purpose, because the
// inbox alone must keep the votes apart.
//
// The check knows no rule of the inbox. It remembers each frame that has crossed, and fails if a core takes one that
// names the core's epoch number, and was sent in an epoch with another hash.
//
// Example: node-1 has entered epoch 1 of the old history, and the recovery gives node-0 another epoch 1. Both epochs
// list both keys. node-0 sends a promise for epoch 1. If the core of node-1 gets that promise, the run fails.

import { equalBytes, toHex } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import { encodeUtf8 } from '../../../../crypto/utf8.ts';
import type { EpochDocument } from '../../../../protocol/epoch/document.ts';
import type { ReplicaMessage, SignedMessage } from '../../../../protocol/wire/replica-messages.ts';
import { fail } from '../../failure.ts';
import { memberIn } from '../../membership.ts';
import type { Random } from '../../random.ts';
import type { HistoryCluster, SwitchedHost } from './hosts.ts';

/** The interval at which hosts dial each other, and notice closed connections. */
const DIAL_MS = 50;
const DELAY_MS = [1, 20] as const;

export class Crossing {
  /** False while no host of one history reaches a host of the other. */
  isOpen = false;
  readonly #random: Random;
  /** By signature in hex: the host that has sent a frame across, and its epoch at that time. */
  readonly #crossed = new Map<string, { readonly from: number; readonly sentIn: EpochDocument }>();

  constructor(old: HistoryCluster, recovered: HistoryCluster, random: Random) {
    this.#random = random;
    this.#link(old, recovered);
    this.#link(recovered, old);
  }

  /** Sets up one direction. */
  #link(here: HistoryCluster, there: HistoryCluster): void {
    here.network.taps.push({
      sent: (from, to, signed) => this.#carry(here, here.hostOf(from), there.hostOf(to), signed),
    });
    for (const { id } of here.nodes) {
      const host = here.hostOf(id);
      host.onMessage = (signed) => this.#checkOrigin(host, signed);
      for (const peer of there.nodes) this.#reportConnection(here, host, there.hostOf(peer.id));
    }
  }

  #areConnected(one: SwitchedHost, other: SwitchedHost): boolean {
    const areMembers = one.core !== null && other.core !== null && one.id !== other.id;
    return this.isOpen && areMembers && listsKeyOf(one, other) && listsKeyOf(other, one);
  }

  #carry(here: HistoryCluster, from: SwitchedHost, to: SwitchedHost, signed: SignedMessage<ReplicaMessage>): void {
    if (!this.#areConnected(from, to)) return;
    const sentIn = from.epoch;
    const frame = here.frameOf(signed);
    this.#crossed.set(toHex(signed.signature), { from: from.id, sentIn });
    here.after(this.#random.between(...DELAY_MS), () => {
      if (this.#areConnected(from, to)) to.arriveBytes(from.id, frame, sentIn);
    });
  }

  /** Keeps telling the host's core whether it is connected to this peer of the other history. */
  #reportConnection(here: HistoryCluster, host: SwitchedHost, peer: SwitchedHost): void {
    let reported: string | null = null;
    const dial = () => {
      here.after(DIAL_MS, dial);
      const connection = this.#areConnected(host, peer) ? `${host.life} ${peer.life}` : null;
      const member = memberIn(host.epoch, peer.id);
      const hasChanged = connection !== reported;
      reported = connection;
      // A member that has moved to this history has a connection of its own.
      if (!hasChanged || member === null || here.hostOf(peer.id).core !== null) return;

      host.input({ type: 'disconnected', peer: member });
      const secret = native.sha256(encodeUtf8(`${host.id} ${here.now}`));
      if (connection !== null) host.input({ type: 'connected', peer: member, secret });
    };
    dial();
  }

  /** [REC-42] */
  #checkOrigin({ id, epoch: own }: SwitchedHost, { message, signature }: SignedMessage<ReplicaMessage>): void {
    if (this.#crossed.size === 0 || !('epoch' in message) || message.epoch !== own.epoch) return;
    const origin = this.#crossed.get(toHex(signature));
    if (origin === undefined || equalBytes(origin.sentIn.hash, own.hash)) return;
    // [EPO-13] A batch and its acknowledgement are not votes, and outlast the epoch that they name.
    if (origin.sentIn.epoch !== own.epoch && (message.kind === 'batch' || message.kind === 'ack')) return;
    fail(
      'histories-stay-apart',
      `node-${id} takes a ${message.kind} for epoch ${own.epoch} from node-${origin.from}, which is in the other history`,
    );
  }
}

/** True if the host's epoch lists the key with which the peer runs. */
function listsKeyOf({ epoch }: SwitchedHost, peer: SwitchedHost): boolean {
  const listed = epoch.members[memberIn(epoch, peer.id) ?? -1];
  return listed !== undefined && equalBytes(listed.publicKey, peer.guard.publicKey);
}
