// The three activities that run side by side in `synod demo` (run.ts): a client submits, another client follows the
// chain, and the primary is killed and restarted.
//
// The kill comes when half of the transactions are committed, and the restart after three quarters. The last bundle
// waits for the kill, so that something is always left to order after the crash. All times are on the clock of
// `performance.now()`.

import { setTimeout as sleep } from 'node:timers/promises';
import type { BundleReceipt, Client } from '../../../client/index.ts';
import type { Bytes } from '../../../crypto/bytes.ts';
import { formatView, vocabularyOfEpoch } from '../../../daemon/inspect/why/vocabulary.ts';
import { deferred } from '../../../daemon/shared/deferred.ts';
import { hasLeader } from '../../../protocol/base/modes.ts';
import { withTimeout } from '../../shared/clients.ts';
import { CommandError } from '../../shared/errors.ts';
import type { Display } from './display.ts';
import type { Stage } from './stage.ts';

const receiptMsMax = 60_000;
const viewChangeMsMax = 30_000;
const catchUpMsMax = 60_000;
/** The killed replica restarts after this share of the transactions. */
const restartShare = 0.75;

export interface DemoPlan {
  readonly bundles: readonly (readonly Bytes[])[];
  /** From one bundle to the next. */
  readonly paceMs: number;
}

export interface Committed {
  readonly receipt: BundleReceipt;
  readonly sentAt: number;
  readonly committedAt: number;
}

export interface Crash {
  readonly replica: string;
  readonly killedAt: number;
  readonly oldView: number;
  /** Null: no other replica entered a later view. */
  readonly viewChange: { readonly view: number; readonly primary: string; readonly at: number } | null;
  readonly restartedAt: number;
  /** How far behind it was when it was started. */
  readonly behind: number;
  /** Null: it did not catch up. */
  readonly caughtUpAt: number | null;
}

/** The transactions that a follower received, in order. */
export class Follower {
  readonly transactions: Bytes[] = [];
  blocks = 0;

  async run(client: Client, wanted: number): Promise<void> {
    for await (const { bundles } of client.follow({ from: 1 })) {
      this.blocks += 1;
      // Copy, because the stream returns views into its buffers.
      for (const bundle of bundles ?? [])
        for (const transaction of bundle.transactions) this.transactions.push(transaction.slice());
      if (this.transactions.length >= wanted) return;
    }
  }
}

/** The progress of submission, for the panel. */
export class DemoProgress {
  sent = 0;
  committed = 0;
  readonly receipts: Committed[] = [];
  /**
   * The last bundle waits for this.
   * A slow network would otherwise get all bundles before the kill, and show nothing after it.
   */
  readonly killed = deferred<void>();
}

export async function submitAll(client: Client, { bundles, paceMs }: DemoPlan, progress: DemoProgress): Promise<void> {
  const startedAt = performance.now();
  const answers: Promise<void>[] = [];

  const notOrderedError = () =>
    new CommandError({
      code: 'not-ordered',
      sentence: `${progress.sent - progress.committed} transactions have no receipt ${receiptMsMax / 1000} s after the last was sent`,
    });
  const withReceiptTimeout = (awaited: Promise<unknown>) => withTimeout(receiptMsMax, awaited, notOrderedError);

  for (const [index, bundle] of bundles.entries()) {
    const wait = startedAt + index * paceMs - performance.now();
    if (wait > 0) await sleep(wait);
    // The last bundle waits for the kill, but only if half of the transactions are sent, because the kill needs those.
    if (index === bundles.length - 1 && progress.sent >= bundle.length)
      await withReceiptTimeout(progress.killed.promise);
    if (!client.writable) await client.drained();

    const sentAt = performance.now();
    progress.sent += bundle.length;
    const answer = client.submitBundle(bundle).then((receipt) => {
      progress.receipts[index] = { receipt, sentAt, committedAt: performance.now() };
      progress.committed += bundle.length;
    });
    // Awaited below; until then a failure must not count as unhandled.
    answer.catch(() => undefined);
    answers.push(answer);
  }

  await withReceiptTimeout(Promise.all(answers));
}

/** Kills the primary once half of the transactions are committed, and starts it again later. */
export async function crashPrimary(
  stage: Stage,
  display: Display,
  progress: DemoProgress,
  total: number,
): Promise<Crash> {
  const { watch, cluster } = stage;
  const { genesis } = stage.network;
  const { bold, red, green, yellow } = display.palette;

  await stage.waitUntil(() => progress.committed >= total / 2);
  const lead = watch.currentPrimary();
  if (lead === null) throw new CommandError({ code: 'no-primary', sentence: 'no replica reports a primary' });

  const { primary: replica, view: oldView } = lead;
  const vocabulary = vocabularyOfEpoch(genesis.initial);
  const committedThen = progress.committed;
  const pid = cluster.pidOf(replica);
  const heightThen = watch.statusOf(replica)?.height ?? 0;
  const killedAt = performance.now();
  await cluster.kill(replica);
  progress.killed.resolve();
  display.printTimed(
    `${red(bold(`SIGKILL ${replica}`))} (pid ${pid})${hasLeader(genesis.initial) ? `, the ${vocabulary.leader} of ${formatView(oldView, vocabulary)}` : ''}, with ${committedThen} transactions committed`,
  );

  const findViewChangeEvent = () =>
    watch.events.find(
      ({ type, view, replica: by, at }) =>
        type === 'view-entered' && by !== replica && at > killedAt && (view ?? 0) > oldView,
    );
  if (hasLeader(genesis.initial)) await stage.waitUntil(() => findViewChangeEvent() !== undefined, viewChangeMsMax);
  const event = findViewChangeEvent();
  const primary = String(event?.entry.primary ?? '?');
  const viewChange = event === undefined ? null : { view: event.view ?? 0, primary, at: event.at };

  const hasProgressed = () => progress.committed === total || progress.receipts.some(({ sentAt }) => sentAt > killedAt);
  await stage.waitUntil(() => progress.committed >= total * restartShare && hasProgressed());
  const behind = watch.highestHeight(replica) - heightThen;
  const restartedAt = performance.now();
  cluster.start(replica);
  display.printTimed(
    `${yellow(`start ${replica} again`)} (pid ${cluster.pidOf(replica)}), about ${behind} blocks behind`,
  );

  // The replica may lag by the blocks decided between two polls of the others.
  let others = watch.highestHeight(replica);
  const pollCaughtUp = () => {
    const own = watch.statusOf(replica);
    const isCaughtUp = own !== null && own.height >= others && own.phase !== 'catching-up';
    others = watch.highestHeight(replica);
    return isCaughtUp;
  };

  const caughtUpAt = (await stage.waitUntil(pollCaughtUp, catchUpMsMax)) ? performance.now() : null;
  if (caughtUpAt !== null)
    display.printTimed(
      `${green(`${replica} has caught up`)} at height ${watch.statusOf(replica)?.height}, ${Math.round(caughtUpAt - restartedAt)} ms after its start`,
    );
  return { replica, killedAt, oldView, viewChange, restartedAt, behind, caughtUpAt };
}
