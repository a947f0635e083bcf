// Asks all members for signed reports (poller.ts), and makes the network overview from their answers. The commands,
// such as `synod why`, and each node use this one class, so they all judge by the same rules. Those rules have no I/O,
// and are in daemon/inspect/reports/.
//
// `refreshOverview` returns at once, with the answers that have arrived. `checkHealth` first waits until each member
// has answered or failed. Inside a node, the node's own report needs no connection, and epochs are not learnt from the
// polled members.

import { setTimeout as sleep } from 'node:timers/promises';
import { equalBytes } from '../../crypto/bytes.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import type { Member } from '../../protocol/base/types.ts';
import type { NetworkOverview } from '../inspect/reports/feed.ts';
import { DISPUTE_MS } from '../inspect/reports/health-checker.ts';
import {
  answerOfObservingMember,
  type MemberAnswer,
  OverviewBuilder,
  type OverviewParts,
} from '../inspect/reports/overview.ts';
import type { SelfReport } from '../inspect/reports/self-report.ts';
import { RemoteNodes } from '../remote/remote-nodes.ts';
import { POLL_MS, ReportPoller } from './poller.ts';

export interface WatchParts extends OverviewParts {
  /** The key with which to read. */
  readonly key: () => SecretKey;
  readonly urlOf: (member: Member) => string | undefined;
  /** For each step of a connection. */
  readonly timeoutMs: number;
  /** Set inside a node: its report needs no connection, and only the node may add to `epochs`. */
  readonly own?: () => SelfReport;
  /** Set in a node's folder. If that node is not a member, it is asked at this address, and must prove this key. */
  readonly localAddress?: { readonly url: string; readonly publicKey: Uint8Array | undefined } | undefined;
}

/** With more members, each is asked less often. */
const MEMBERS_AT_FULL_RATE = 8;

export class NetworkWatch {
  readonly overview: OverviewBuilder;
  readonly pollers = new Map<string, ReportPoller>();
  readonly #parts: WatchParts;
  readonly #nodes: RemoteNodes;
  #members: readonly Member[] = [];
  #pauseMs = POLL_MS;
  #isClosed = false;

  constructor(parts: WatchParts) {
    this.#parts = parts;
    this.#nodes = new RemoteNodes({ epochs: parts.epochs, key: parts.key, answerMs: parts.timeoutMs });
    this.overview = new OverviewBuilder(parts);
  }

  /**
   * Returns the overview of the latest answers. From now on, asks each member every `pauseMs`;
   * null ends the connections to the members.
   */
  refreshOverview(pauseMs: number | null = POLL_MS): NetworkOverview {
    const { epochs, own, localNode } = this.#parts;
    const { members } = epochs.last;
    this.#pauseMs = (pauseMs ?? POLL_MS) * Math.max(1, members.length / MEMBERS_AT_FULL_RATE);
    this.#reconcilePollers(
      pauseMs === null || this.#isClosed ? [] : members.filter(({ name }) => !own || name !== localNode),
    );
    const isObserver = localNode !== undefined && !members.some(({ name }) => name === localNode);
    if (isObserver && pauseMs !== null && !this.#isClosed) this.#connectToOwnObserver(localNode);

    const answers = new Map<string, MemberAnswer>([...this.pollers].filter(([, { isSettled }]) => isSettled));
    if (isObserver) answers.delete(localNode);

    const report = own?.();
    const observing = report && answerOfObservingMember(report);
    if (localNode && report && !isObserver && (observing || report.explanation.peers.length > 0))
      answers.set(localNode, observing ?? { report, problem: '' });

    // A node that has not answered yet must not look healthy.
    const ownAnswer = report ? { report, problem: '' } : this.pollers.get(localNode ?? '');
    return this.overview.update(answers, performance.now(), ownAnswer);
  }

  /**
   * [CON-7] Waits until each member has answered or failed. If something is wrong and unless `isBrief`, watches a
   * moment longer, to expose false reports.
   */
  async checkHealth({ isBrief = false, getOverview = () => this.refreshOverview() }): Promise<NetworkOverview> {
    const { timeoutMs } = this.#parts;
    const areAllPollersSettled = () => [...this.pollers.values()].every(({ isSettled }) => isSettled);
    getOverview();
    for (const end = performance.now() + 2 * timeoutMs; !areAllPollersSettled() && performance.now() < end;)
      await sleep(20);

    for (const end = performance.now() + DISPUTE_MS + 3 * POLL_MS; ; await sleep(POLL_MS / 2)) {
      const overview = getOverview();
      const isClear = overview.phase === 'unreachable' || (overview.level === 'well' && !this.overview.isSettling);
      if (isBrief || isClear || performance.now() > end) return overview;
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const poller of this.pollers.values()) poller.close();
    this.pollers.clear();
  }

  #connectToOwnObserver(name: string): void {
    const { localAddress } = this.#parts;
    if (localAddress === undefined || this.pollers.has(name)) return;

    const { url, publicKey: observerKey } = localAddress;
    const request = { nodes: this.#nodes, url, observerKey, pauseMs: () => this.#pauseMs, learnsEpochs: true };
    this.pollers.set(name, new ReportPoller(name, request));
  }

  /** A member with a new key or address gets a new poller. */
  #reconcilePollers(members: readonly Member[]): void {
    const { urlOf, own } = this.#parts;
    for (const { name, address, publicKey } of this.#members) {
      const now = members.find((member) => member.name === name);
      if (now && now.address === address && equalBytes(now.publicKey, publicKey)) continue;
      this.pollers.get(name)?.close();
      this.pollers.delete(name);
    }

    this.#members = members;
    for (const member of members.filter(({ name }) => !this.pollers.has(name))) {
      const request = { nodes: this.#nodes, url: urlOf(member), pauseMs: () => this.#pauseMs, learnsEpochs: !own };
      this.pollers.set(member.name, new ReportPoller(member.name, request));
    }
  }
}
