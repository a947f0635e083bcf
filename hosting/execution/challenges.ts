// Fresh reads in a node: `FreshnessProver` collects the members' confirmations for this node's readers.
// daemon/gateway/read-height.ts is a member's part, and client/ledger/freshness.ts explains the proof.
//
// The readers that wait together form a round, which has one root:
//
//   gathering ──the last round has ended, or is 25 ms old──▶ asking ──enough confirmations──▶ done
//
// Invariants:
//   - A reader joins only a round whose root is not yet sent.
//   - A confirmation counts only when this node's application has reached its height. So a liar that signs a huge
//     height delays nothing: the round takes the first quorum that this node can serve.
//   - Only a round that fails can cause a block. A member may wait for a height that a view change has dropped, and
//     learn nothing of that view. On a quiet chain only a new block ends its wait.
//   - A subscriber's heartbeat is in no hurry. It joins the next round, and starts one only after 25 ms.
//   - A member's work is one signature for each root, and the requester's time account pays (client-connection.ts).
//
// Example: a thousand readers arrive during one round trip. The first one starts a round, and the others share the
// next one. Each member signs twice.

import type { Freshness, SignedConfirmation } from '../../client/app-forms.ts';
import { confirmationPayload, confirmationsNeeded, isValidConfirmation } from '../../client/ledger/freshness.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { leafHash } from '../../crypto/merkle.ts';
import { native } from '../../crypto/native.ts';
import { MerkleTree } from '../../crypto/tree.ts';
import type { TimeAccount } from '../../daemon/access/budget.ts';
import type { ChainTime } from '../../daemon/gateway/chain-time.ts';
import type { OnFailure } from '../../daemon/gateway/failures.ts';
import { confirmReadHeight } from '../../daemon/gateway/read-height.ts';
import type { ReplicaPort } from '../../daemon/ports.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';

/** The next round waits at most this long for the last one, so distant members cost a reader only one round trip. */
const GATHER_MS_MAX = 25;
const ROUNDS_MAX = 32;
const READERS_MAX = 16_384;
/** A member may refuse or lose a challenge, for example between two epochs. So a round asks again, this many times. */
const ASK = { everyMs: 500, timesMax: 10 };

export interface ChallengeParts {
  readonly replica: Pick<ReplicaPort, 'document' | 'readHeight'>;
  readonly epochs: Pick<EpochChain, 'last'>;
  /** `challenge` returns a node's unverified answer. It may never resolve. */
  readonly peers: {
    readonly nodeIds: string[];
    challenge(nodeId: string, root: Bytes): Promise<SignedConfirmation | null>;
  };
  /** Resolves when the application has reached the height, or when `late` resolves. */
  waitForHeight(height: number, late: Promise<unknown>): Promise<void>;
  readonly time: Pick<ChainTime, 'maybeAdvance'>;
  readonly onError?: OnFailure;
  publicKey(): Bytes;
  signStatement(kind: string, payload: Bytes): Bytes;
}

export class FreshnessProver {
  readonly #parts: ChallengeParts;
  /** The readers of the next round. */
  #waitingReaders: { readonly leaf: Bytes; readonly resolve: (fresh: Freshness | null) => void }[] = [];
  #rounds = 0;
  #isUrgent = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(parts: ChallengeParts) {
    this.#parts = parts;
  }

  /**
   * Returns the proof for one reader, when the application has reached all heights in it.
   * Null if too few members confirm within five seconds, if the application lags, or if too many readers wait.
   */
  proveFreshness(challenge: Bytes, account?: TimeAccount, isUrgent = true): Promise<Freshness | null> {
    if (this.#waitingReaders.length >= READERS_MAX) return Promise.resolve(null);

    const { promise, resolve } = deferred<Freshness | null>();
    // The first reader pays for the round. The node's own read has no time account.
    if (this.#waitingReaders.length === 0) account?.charge(this.#parts.peers.nodeIds.length * 2 * account.prices.frame);
    this.#waitingReaders.push({ leaf: leafHash(native.sha256, challenge), resolve });

    this.#isUrgent ||= isUrgent;
    if (this.#rounds === 0 && isUrgent) void this.#maybeRunChallengeRound();
    else this.#timer ??= setTimeout(() => this.#maybeRunChallengeRound(), GATHER_MS_MAX).unref();
    return promise;
  }

  async #maybeRunChallengeRound(): Promise<void> {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.#waitingReaders.length === 0 || this.#rounds >= ROUNDS_MAX) return;

    const readers = this.#waitingReaders.splice(0);
    this.#isUrgent = false;
    const leaves = readers.map(({ leaf }) => leaf);
    const tree = new MerkleTree(native.sha256, leaves);

    this.#rounds += 1;
    const confirmations = await this.#collectConfirmations(tree.root());
    this.#rounds -= 1;

    if (confirmations === null) void this.#parts.time.maybeAdvance();
    if (this.#isUrgent || this.#timer === undefined) void this.#maybeRunChallengeRound();

    const shared = confirmations && { root: toHex(tree.root()), size: tree.size, confirmations };
    for (const [index, { resolve }] of readers.entries())
      resolve(shared && { ...shared, index, siblings: tree.inclusionProof(index).map(toHex) });
  }

  /** Returns as soon as enough members of the latest epoch have confirmed, so slow members delay nothing. */
  async #collectConfirmations(root: Bytes): Promise<SignedConfirmation[] | null> {
    const { epochs, peers, waitForHeight, onError } = this.#parts;
    const result = deferred<SignedConfirmation[] | null>();
    let isOver = false;

    /** By `nodeIdOf`. This node has the empty id. */
    const confirmationsByNode = new Map<string, SignedConfirmation>();
    const countConfirmation = async (nodeId: string, confirmation: SignedConfirmation | null) => {
      if (confirmation === null || isOver) return;
      const isAuthentic = nodeId === '' || isValidConfirmation(epochs.last, root, confirmation);
      if (!isAuthentic) return;

      await waitForHeight(confirmation.height, result.promise);
      confirmationsByNode.set(nodeId, confirmation);

      const current = [...confirmationsByNode.values()].filter(({ epoch }) => epoch === epochs.last.epoch);
      const byMember = new Map(current.map((each) => [each.key, each]));
      if (byMember.size >= confirmationsNeeded(epochs.last)) result.resolve([...byMember.values()]);
    };

    const lacksConfirmation = (nodeId: string) => confirmationsByNode.get(nodeId)?.epoch !== epochs.last.epoch;
    const sendChallenges = async (attempt: number) => {
      const own = lacksConfirmation('') ? this.#signOwnConfirmation(root) : Promise.resolve(null);
      own.then((answer) => countConfirmation('', answer)).catch(onError);
      // In crash-fault mode a member's own confirmation is enough.
      if (attempt === 0 && confirmationsNeeded(epochs.last) === 1 && (await own) !== null) return;
      for (const nodeId of peers.nodeIds.filter(lacksConfirmation))
        peers
          .challenge(nodeId, root)
          .then((answer) => countConfirmation(nodeId, answer))
          .catch(onError);
    };

    let attempts = 0;
    const timer = setInterval(
      () => (++attempts < ASK.timesMax ? sendChallenges(attempts).catch(onError) : result.resolve(null)),
      ASK.everyMs,
    ).unref();
    sendChallenges(attempts).catch(onError);

    const confirmations = await result.promise;
    isOver = true;
    clearInterval(timer);
    return confirmations;
  }

  async #signOwnConfirmation(root: Bytes): Promise<SignedConfirmation | null> {
    const { replica, publicKey, signStatement } = this.#parts;
    const confirmation = await confirmReadHeight(replica);
    if (confirmation === null) return null;

    try {
      const signature = toHex(signStatement('confirmation', confirmationPayload(root, confirmation)));
      return { ...confirmation, key: toHex(publicKey()), signature };
    } catch {
      return null; // the guard has closed, because the node stops
    }
  }
}
