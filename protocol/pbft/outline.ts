// A backup's side of an outline (compact block): a proposal that names its bundles by their hashes (BODY-7). The bodies
// of those bundles (batches of transactions) have usually arrived before, through engine/bodies.ts.
//
// The backup rebuilds the block from its store, checks it against the signed header, and then treats it as any
// pre-prepare. It votes only for a whole block, so no rule of agreement depends on this file.
//
// If bodies are still missing after a short wait, the backup asks a replica that has voted for the block. Each backup
// picks another voter, so that no uplink carries all copies. A faulty voter may not answer. The backup then asks the
// primary, and prefers other voters from then on. If that fails too, it fetches the whole block by its hash.

import { equalBytes } from '../../crypto/bytes.ts';
import { transferMs } from '../base/send-window.ts';
import { type Height, type Hex, next } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import { bytesOf, exchangeWith, referenceOf, roundTrips, sayHolding } from '../engine/bodies.ts';
import { blockOf, encodePayload, isRefusal } from '../wire/codec.ts';
import { asVerified, type PrePrepare, type Verified } from '../wire/replica-messages.ts';
import type { PbftState } from './state.ts';
import type { PendingOutline } from './view.ts';
import { startViewChange } from './view-change.ts';

/** [BODY-7] Returns the proposals whose bodies have all arrived. Asks for the bodies that are late. */
export function rebuildOutlines(s: PbftState): Verified<PrePrepare>[] {
  const rebuilt: Verified<PrePrepare>[] = [];
  for (const [height, pending] of s.view.outlines) {
    const { message, sender, signature } = pending.signed;
    const { references, epoch, view } = message;
    const bodyOf = (reference: Hex) =>
      s.bodies.kept.get(reference)?.bundle ??
      message.bundles.find((bundle) => referenceOf(s.sha256, bundle) === reference);
    // Keep each body that is found, because the store may drop it while a later one is missing.
    for (const reference of references.slice(pending.found.length)) {
      const bundle = bodyOf(reference);
      if (bundle === undefined) break;
      pending.found.push(bundle);
    }
    if (pending.found.length < references.length) {
      if (s.now < pending.askAt) continue;
      const rest = references.slice(pending.found.length);
      const here = [...pending.found, ...rest.flatMap((reference) => bodyOf(reference) ?? [])];
      askFor(
        s,
        pending,
        rest.filter((reference) => bodyOf(reference) === undefined),
        message.header.payloadBytes - bytesOf(here),
      );
      continue;
    }
    s.view.outlines.delete(height);
    const block = blockOf(message.headerBytes, pending.found, s, 'outline');
    if (isRefusal(block)) {
      startViewChange(s, next.view(view), `the primary's outline does not match its header: ${block.refused}`);
      return [];
    }
    const whole = { kind: 'pre-prepare', epoch, view, block } as const;
    // The outline's signature covers the header, the header covers the bodies,
    // and each body was verified when it arrived.
    rebuilt.push(asVerified<PrePrepare>({ sender, message: whole, payload: encodePayload(whole), signature }));
  }
  return rebuilt;
}

/**
 * [BODY-7] Asks for the bodies, which have this many bytes.
 * The wait allows for 2 f copies, because faulty members may ask too.
 */
function askFor(s: PbftState, pending: PendingOutline, lacked: readonly Hex[], bytes: number): void {
  const { message, sender: primary } = pending.signed;
  const { height } = message.header;
  const { asked } = pending;
  const last = asked.at(-1) ?? primary;
  if (last !== primary) exchangeWith(s, last).failures += 1;
  const voters = s.view.votes.voters('prepare', height, message.hash).filter((id) => !asked.includes(id));
  const least = Math.min(...voters.map((id) => exchangeWith(s, id).failures));
  const holders = voters.filter((id) => exchangeWith(s, id).failures === least);
  const holder = last === primary ? (holders[(s.self + height) % holders.length] ?? primary) : primary;
  asked.push(holder);
  // [BODY-8] The primary learns of it in any case.
  if (height > (s.headCertificate?.height ?? 0) || asked.length === 1)
    sayHolding(s, [...new Set([holder, primary])], { offeredBy: holder, held: [], lacked });
  const copiesMs = 2 * s.quorums.f * transferMs(Math.max(0, Math.min(bytes, s.parameters.blockBytesMax)));
  pending.askAt = s.now + Math.ceil(s.parameters.viewTimeoutMs / 4 + roundTrips(s).farthestMs + copiesMs);
}

/**
 * [BODY-7] True while the bodies of this block are expected, so that fetching the whole block would send them twice.
 */
export function awaitsBodies(s: PbftState, height: Height, hash?: Block['hash']): boolean {
  const pending = s.view.outlines.get(height);
  // The others soon drop the bodies of a decided block.
  const attempts = height <= (s.headCertificate?.height ?? 0) ? 1 : 2;
  return (
    pending !== undefined &&
    pending.asked.length <= attempts &&
    (hash === undefined || equalBytes(pending.signed.message.hash, hash))
  );
}
