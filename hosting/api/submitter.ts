// [APP-40] Orders the transactions that this node's application submits, through a submitter like that of the HTTP API.
// Each call sends one bundle, and tells the application how many of its transactions the answer covers.
//
// The node signs with its replica key. A member's key may write because the epoch names it (GRANT-6), and an observer's
// key needs a grant on a permissioned chain. The application is untrusted: it never sees the key, and it may submit no
// control or grant transaction. It chooses only transactions, whose bundle is signed in a layout that no vote has
// (KEY-4).
// The answer `unknown` means that the transactions may still be ordered.

import { isForApp } from '../../client/system.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { AddressQuota } from '../../daemon/gateway/address-quota.ts';
import type { Gateway } from '../../daemon/gateway/gateway.ts';
import { bundleOverheadBytes, type Submission, transactionOverheadBytes } from '../../daemon/http/submission.ts';
import { type JobResult, Submitter } from '../../daemon/http/submitter.ts';
import type { ReplicaPort } from '../../daemon/ports.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { PROBED, SERVED, type ServiceMeter } from '../../daemon/telemetry/service-meter.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { isGrant } from '../../protocol/chain/grant.ts';
import { isControl } from '../../protocol/verify/verify.ts';
import type { Submitted } from '../process/calls.ts';

/** After this time the application gets `unknown`, and may go on. */
const ANSWER_MS_MAX = 30_000;
const QUEUED_BYTES_MAX = 4 << 20;

interface Parts {
  readonly replica: ReplicaPort;
  /** Resolves when the node's services are open. */
  readonly gateway: Promise<Gateway>;
  readonly nodeKey: () => SecretKey;
  readonly serviceMeter: () => ServiceMeter;
}

export class AppSubmitter {
  readonly #parts: Parts;
  /** From the first submission on. */
  #current: { readonly nodeKey: SecretKey; readonly submitter: Submitter } | undefined;

  constructor(parts: Parts) {
    this.#parts = parts;
    parts.replica.subscribe({ onEpochEnded: () => this.#current?.submitter.onEpochEnded() });
  }

  drain(): void {
    this.#current?.submitter.drain();
  }

  submit = async (transactions: readonly Bytes[]): Promise<Submitted> => {
    const gateway = await this.#parts.gateway;
    const submission = this.#packFirstBundle(transactions);
    const { length: count } = submission.transactions;
    if (count === 0) return { count: 1, refused: this.#checkTransaction(transactions[0]) ?? 'too-large' };

    // This request stands for the users of a driver's own RPC.
    const requestMetric = this.#parts.serviceMeter().beginRequest({ name: 'application' }, 'receipt');
    const result = await this.#submitAndAwaitCommit(this.#submitterForCurrentKey(gateway), submission);
    // A tick is no evidence that users are served.
    const success = submission.transactions.some(isForApp) ? SERVED : PROBED;
    requestMetric.end('refused' in result ? result.refused : success);

    // A node that is behind may not know its own grant yet (FINAL-1).
    const lacksGrant = 'refused' in result && result.refused === 'not-granted';
    if (lacksGrant && gateway.finality?.reasonToRetry('chain')) return { count, refused: 'busy' };
    return { count, ...result };
  };

  async #submitAndAwaitCommit(
    submitter: Submitter,
    submission: Submission,
  ): Promise<{ refused: string } | { height: number }> {
    const ended = deferred<JobResult | 'accepted' | null>();
    const job = submitter.submit(submission, {
      address: 'application',
      limitMs: ANSWER_MS_MAX,
      onProgress: ended.resolve,
    });
    if ('refused' in job) return { refused: job.refused };

    const timer = setTimeout(ended.resolve, ANSWER_MS_MAX, null).unref();
    const result = await ended.promise;
    clearTimeout(timer);
    submitter.tryWithdraw(job);

    if (result === null || result === 'accepted') return { refused: 'unknown' };
    if ('refused' in result) return { refused: result.refused };
    const height = result.delivered?.maker.chain.block.header.height;
    return height === undefined ? { refused: 'unknown' } : { height };
  }

  #checkTransaction(transaction: Bytes | undefined): string | null {
    if (!transaction?.length || isControl(transaction) || isGrant(transaction)) return 'malformed';
    return transaction.length > this.#parts.replica.document.parameters.transactionBytesMax ? 'too-large' : null;
  }

  /** Returns the first transactions, as far as they are valid and fit into one bundle. */
  #packFirstBundle(all: readonly Bytes[]): Submission {
    const { bundleBytesMax, bundleTransactionsMax } = this.#parts.replica.document.parameters;
    const transactions: Bytes[] = [];
    let bundleBytes = bundleOverheadBytes;

    for (const transaction of all.slice(0, bundleTransactionsMax)) {
      const bytes = bundleBytes + transactionOverheadBytes + transaction.length;
      if (bytes > bundleBytesMax || this.#checkTransaction(transaction) !== null) break;
      bundleBytes = bytes;
      transactions.push(transaction);
    }
    return { transactions, bundleBytes };
  }

  /** Returns the submitter of the node's present key. */
  #submitterForCurrentKey({ tracker, uplink, now }: Gateway): Submitter {
    const { replica } = this.#parts;
    const nodeKey = this.#parts.nodeKey();
    if (this.#current?.nodeKey !== nodeKey) {
      const signer = clientSigner(nodeKey, replica.genesis.chainId);
      const shares = new AddressQuota(QUEUED_BYTES_MAX);
      this.#current = {
        nodeKey,
        submitter: new Submitter({ replica, tracker, uplink, signer, memoryQuota: shares, now }),
      };
    }
    return this.#current.submitter;
  }
}
