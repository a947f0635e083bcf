// The bundles that sabotage (sabotage.ts) puts into the untrusted parts of honest replicas. Each bundle has a valid
// signature of its client, because only the check on arrival protects that signature (docs/explain/architecture.md).
//
// Junk is new or old:
//   - New junk is a change or a grant that lacks authority, or a bundle just above or at a limit of the current epoch.
//   - Old junk is any bundle that was invented or pooled earlier. It may be decided by now, or signed for an epoch that
//     has ended, or too large since a limit has fallen.

import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import { type Change, controlSigningBytes, encodeControl, encodeControlBody } from '../../../protocol/epoch/control.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import { signaturesNeeded } from '../../../protocol/verify/verify.ts';
import type { Random } from '../random.ts';
import { Courier } from '../users/courier.ts';
import { ISSUER_NAMES } from '../users/issuers.ts';
import type { Cluster } from '../world/cluster.ts';
import { keyPair, standInCrypto, standInKey } from '../world/signatures.ts';

/** The client that signs all new junk. On a permissioned chain it gets a grant, so that only the junk is at fault. */
export const JUNK_CLIENT = 'saboteur';
/** So many bundles are remembered. A new one replaces a random one, so some are very old. */
const REMEMBERED_MAX = 256;
/** Above the serials of the true issuers, so that only the signature is wrong. */
const FORGED_SERIAL = 1_000_000;
/** The shares of all junk that is old, and of all oversized junk that has too many bytes, which costs the most time. */
const SHARES = { old: 0.35, manyBytes: 0.15 } as const;

export class Junk {
  readonly #cluster: Cluster;
  readonly #keyOf: (name: string) => SimulationKey;
  readonly #courier: Courier;
  readonly #remembered: SignedBundle[] = [];

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#keyOf = cluster.crypto === standInCrypto ? standInKey : keyPair;
    this.#courier = new Courier(cluster, this.#keyOf(JUNK_CLIENT));
  }

  /** Keeps a bundle, which `draw` may return at any later time. */
  remember(bundle: SignedBundle, random: Random): void {
    const remembered = this.#remembered;
    if (remembered.some(({ digest }) => equalBytes(digest, bundle.digest))) return;
    remembered[remembered.length < REMEMBERED_MAX ? remembered.length : random.between(0, REMEMBERED_MAX - 1)] = bundle;
  }

  /** Returns new or old junk for a replica in this epoch. */
  draw(epoch: EpochDocument, random: Random): SignedBundle {
    if (this.#remembered.length > 0 && random.chance(SHARES.old)) return random.pick(this.#remembered);

    const invent = random.pick([
      () => [this.#forgeChange(epoch, random)],
      () => [this.#forgeGrant(epoch, random)],
      () => fillToLimit(epoch, random),
    ]);
    // A change or a grant must also be alone in its bundle.
    const companions = random.chance(0.1) ? [Uint8Array.of(1)] : [];
    const bundle = this.#courier.wrap(...invent(), ...companions);
    this.remember(bundle, random);
    return bundle;
  }

  /** Returns a change that fits the epoch, but has too few signers, or signatures that no operator has made. */
  #forgeChange(epoch: EpochDocument, random: Random): Bytes {
    const { chainId, members, parameters, start } = epoch;
    const { name, operatorKey: ownKey } = random.pick(members);
    const change = random.pick<Change>([
      { change: 'set-parameter', parameter: 'viewTimeoutMs', value: parameters.viewTimeoutMs + 1 },
      { change: 'replace-operator-key', name, operatorKey: this.#keyOf(JUNK_CLIENT).publicKey },
      { change: 'change-address', name, address: `ws://forged:${random.between(1, 65_535)}` },
    ]);
    const validUntil = asHeight(start.height + 1_000_000);
    const payload = encodeControlBody({
      chainId,
      epoch: epoch.epoch,
      epochHash: epoch.hash,
      validUntil,
      changes: [change],
    });

    const operatorKeys = members.flatMap(({ operatorKey }) => operatorKey ?? []);
    const named = random.pick([
      operatorKeys,
      operatorKeys.slice(0, signaturesNeeded(epoch).need),
      ownKey ? [ownKey] : [],
    ]);
    const signed = controlSigningBytes(chainId, asHash(this.#cluster.crypto.sha256(payload)));
    const stranger = this.#keyOf(JUNK_CLIENT);
    const signature = random.pick([new Uint8Array(64), stranger.sign(signed)]);
    const signers = random.chance(0.9) && named.length > 0 ? named : [stranger.publicKey];
    return encodeControl({
      payload,
      signatures: signers.map((operatorKey) => ({ operatorKey, signature })),
      joins: [],
    });
  }

  /** Returns a grant that a stranger has signed, in an issuer's name or in its own. */
  #forgeGrant({ chainId, epoch }: EpochDocument, random: Random): Bytes {
    const stranger = this.#keyOf(JUNK_CLIENT);
    const issuer = this.#keyOf(random.pick([...ISSUER_NAMES, JUNK_CLIENT])).publicKey;
    const client = this.#keyOf(random.pick(['mallory', 'client-0'])).publicKey;
    const change = { issuer, client, epoch, serial: FORGED_SERIAL, share: random.between(0, 1), end: NO_END };
    return encodeGrant(chainId, change, (bytes) => stranger.sign(bytes));
  }
}

/** Returns transactions just above one limit of a bundle, or else at that limit, which a later epoch may lower. */
function fillToLimit({ parameters }: EpochDocument, random: Random): Bytes[] {
  const { bundleTransactionsMax, bundleBytesMax, transactionBytesMax } = parameters;
  const excess = random.pick([0, 1, 1]);
  const transactionsOf = (count: number, bytes: number) => Array.from({ length: count }, () => new Uint8Array(bytes));

  if (!random.chance(SHARES.manyBytes)) return transactionsOf(bundleTransactionsMax + excess, 1);
  if (random.chance(0.5)) return transactionsOf(1, transactionBytesMax + excess);
  return transactionsOf(Math.ceil(bundleBytesMax / transactionBytesMax), transactionBytesMax);
}
