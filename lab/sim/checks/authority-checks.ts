// Checks that each decided PBFT block holds only what its epoch allows (BLK-12): bundles within the limits, from
// clients who have signed them and may write, and changes and grants that the right keys have signed.
//
// A replica and an offline client share the code that judges authority, so a bug there would deceive both. These checks
// share only the decoders with them. They demand what is necessary, and leave the finer rules to the chain state.

import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { bundleSigningBytes, type SignedBundle } from '../../../protocol/chain/bundle.ts';
import { grantChangeIn, grantSigningBytes, isGrant } from '../../../protocol/chain/grant.ts';
import {
  type Control,
  controlSigningBytes,
  decodeControl,
  isControl,
  joinSigningBytes,
} from '../../../protocol/epoch/control.ts';
import { type EpochDocument, lastAgreedEpoch } from '../../../protocol/epoch/document.ts';
import { fail } from '../failure.ts';

const SIGNATURE_BYTES = 64;

export class AuthorityChecks {
  readonly #crypto: Crypto;
  #height = 0;
  /** True while no block is missing below `#height`. Only then are all grants known. */
  #isComplete = true;
  /** The last serial of each issuer, and each client's share from each issuer. All keys are in hex. */
  readonly #serials = new Map<string, number>();
  readonly #shares = new Map<string, Map<string, number>>();
  /** The digests of the decided changes, in hex. */
  readonly #changes = new Set<string>();

  constructor(crypto: Crypto) {
    this.#crypto = crypto;
  }

  /** Checks a block that an honest member has decided in this epoch, unless the height has been checked. */
  checkBlock({ header: { height }, bundles }: Block, epoch: EpochDocument): void {
    if (height <= this.#height || !isByzantine(epoch.protocol)) return;
    this.#isComplete &&= height === this.#height + 1;
    this.#height = height;

    const refuse = (problem: string | null) => {
      if (problem !== null) fail('blocks-are-authorised', `block ${height} of epoch ${epoch.epoch} holds ${problem}`);
    };
    for (const bundle of bundles) refuse(this.#findBundleProblem(bundle, epoch));

    // [GRANT-5] A grant counts from the next block on, so this block's grants are recorded afterwards.
    if (this.#isComplete && bundles.some((bundle) => this.#lacksGrant(bundle, epoch)))
      fail('only-granted-write', `block ${height} holds a bundle of a client without a grant`);

    for (const bundle of bundles) {
      const [control] = bundle.transactions.filter(isControl);
      const isAlone = bundles.length === 1 && bundle.transactions.length === 1;
      if (control !== undefined)
        refuse(isAlone ? this.#takeChange(control, epoch, height) : 'a change that is not alone');
      if (bundle.transactions.some(isGrant)) refuse(this.#takeGrant(bundle, epoch));
    }
  }

  #findBundleProblem(bundle: SignedBundle, { parameters, chainId }: EpochDocument): string | null {
    const { payload, transactions, client, digest, signature } = bundle;
    const isTooLarge =
      payload.length > parameters.bundleBytesMax ||
      transactions.length > parameters.bundleTransactionsMax ||
      transactions.some(({ length }) => length > parameters.transactionBytesMax);
    if (isTooLarge) return 'a bundle above the limits';

    const isSigned = this.#crypto.verify(client, bundleSigningBytes(chainId, digest), signature);
    return isSigned ? null : 'a bundle that its client has not signed';
  }

  #lacksGrant({ client, transactions }: SignedBundle, { issuers, members }: EpochDocument): boolean {
    if (issuers === undefined) return false;

    const isMember = members.some(({ publicKey }) => equalBytes(publicKey, client));
    const isGranted = [...(this.#shares.get(toHex(client))?.values() ?? [])].some((share) => share > 0);
    const needsGrant = !isMember && !transactions.some((each) => isGrant(each) || isControl(each));
    return needsGrant && !isGranted;
  }

  /** Records a grant. Returns what is wrong with it, or null. */
  #takeGrant(bundle: SignedBundle, { chainId, issuers = [], epoch }: EpochDocument): string | null {
    const grant = grantChangeIn(bundle);
    if (grant === null) return 'a malformed grant';
    if (!issuers.some((key) => equalBytes(key, grant.issuer))) return 'a grant of a key that is not an issuer';
    const signature = bundle.transactions[0]!.subarray(-SIGNATURE_BYTES); // a grant is the only transaction
    if (!this.#crypto.verify(grant.issuer, grantSigningBytes(chainId, grant), signature))
      return 'a grant that its issuer has not signed';

    const issuer = toHex(grant.issuer);
    if (grant.epoch > epoch) return 'a grant of a later epoch';
    if (grant.serial <= (this.#serials.get(issuer) ?? 0)) return 'a grant whose serial has been used';

    const client = toHex(grant.client);
    this.#serials.set(issuer, grant.serial);
    this.#shares.set(client, (this.#shares.get(client) ?? new Map<string, number>()).set(issuer, grant.share));
    return null;
  }

  /** Records a change. Returns what is wrong with it, or null. */
  #takeChange(transaction: Bytes, epoch: EpochDocument, height: number): string | null {
    const control = decodeControl(this.#crypto.sha256, transaction);
    if ('refused' in control) return 'a malformed change';

    const { body, digest } = control;
    const isOfEpoch = body.epoch >= lastAgreedEpoch(epoch).epoch && body.epoch <= epoch.epoch;
    if (!isOfEpoch || !equalBytes(body.chainId, epoch.chainId)) return `a change for epoch ${body.epoch}`;
    if (body.validUntil < height) return 'an expired change';
    if (this.#changes.has(toHex(digest))) return 'a change that has been decided before';
    this.#changes.add(toHex(digest));

    return this.#findSignerProblem(control, epoch) ?? this.#findJoinProblem(control, epoch);
  }

  /** [EPO-3] Demands the policy's operators, or the operator of the only member whose key or address changes. */
  #findSignerProblem({ body, digest, signatures }: Control, epoch: EpochDocument): string | null {
    const bytes = controlSigningBytes(epoch.chainId, digest);
    const valid = signatures.filter(({ operatorKey, signature }) => this.#crypto.verify(operatorKey, bytes, signature));
    const signers = epoch.members.filter(({ operatorKey: key }) =>
      valid.some(({ operatorKey }) => key !== undefined && equalBytes(key, operatorKey)),
    );

    const isOwnChange = signers.some(({ name }) =>
      body.changes.every(
        (each) => (each.change === 'change-address' || each.change === 'replace-replica-key') && each.name === name,
      ),
    );
    const needed = epoch.policy.signatures === 'quorum' ? quorumsOf(epoch).quorum : epoch.policy.signatures;
    if (isOwnChange || signers.length >= needed) return null;
    return `a change that ${signers.length} of the ${needed} necessary operators have signed`;
  }

  /** [EPO-4] Demands the signature of each new replica key. */
  #findJoinProblem({ body, digest, joins }: Control, { chainId, members }: EpochDocument): string | null {
    const hasJoined = (key: Bytes) =>
      joins.some(({ height, signature }) =>
        this.#crypto.verify(key, joinSigningBytes(chainId, digest, height), signature),
      );
    const isNew = (key: Bytes) => !members.some(({ publicKey }) => equalBytes(publicKey, key));
    const keys = body.changes.flatMap((change) => ('publicKey' in change ? [change.publicKey] : []));
    const isProved = keys.filter(isNew).every(hasJoined);
    return isProved ? null : 'a change that its new key has not signed';
  }
}
