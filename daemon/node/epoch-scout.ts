// Finds out whether the network has left this member's epoch without it.
//
// A member normally learns of an epoch change by deciding the epoch's last block. That fails if the
// member was cut off and its peers have moved or changed their keys. It also fails if former members keep the old epoch
// alive for this member alone. So the scout asks every known address, one after the other, for later epoch proofs. Any
// node may answer, because the proofs are verified.
//
// The scout has two modes:
//   - Isolated: too few peers are connected to be sure that one is honest, or in crash-fault mode nobody leads.
//     The scout asks with pauses that grow up to 15 s.
//     If the epoch has ended and the height stands still, the member is left behind.
//   - Connected: the scout asks every 30 s. If the epoch has ended, the peers get a minute to lead this member to the
//     last block. After that the member is left behind.
// An auxiliary of Cheap Paxos never decides a last block. Its scout therefore also watches the statuses of the mains,
// and asks all addresses as soon as the mains have left (daemon/loop/auxiliary.ts).
// A member that is behind stops voting, and catches up as an observer (lifecycle.ts). The scout also reports what only
// the operator can resolve: a forked history, unknown rules, or a recovery that is not accepted here.
//
// In crash-fault mode a recovery must stop the member soon, because the old members may be a majority (REC-35). There
// the scout asks all addresses at once, and reports a recovery without any delay.
//
// Example: node-3 is cut off for an hour, and meanwhile the other members change their keys. Afterwards no handshake
// with a peer succeeds. The scout asks node-0 as a client, verifies the proof of the next epoch, and ends the role.

import { mkdir } from 'node:fs/promises';
import { Backoff, withJitter } from '../../client/net/backoff.ts';
import type { EpochSyncResult } from '../../client/net/epochs.ts';
import { native } from '../../crypto/native.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import type { Hash, Height } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { MainsPosition } from '../../protocol/core.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { EpochChain, type UnacceptedRecovery } from '../../protocol/verify/epoch-chain.ts';
import type { NodeConfig } from '../config.ts';
import { MainsWatch } from '../loop/auxiliary.ts';
import type { Logger } from '../ports.ts';
import type { KnownNode } from '../remote/node-connection.ts';
import { RemoteNodes } from '../remote/remote-nodes.ts';
import { readEpochs, writeEpochs } from './epoch-files.ts';
import { unknownRulesError } from './history-error.ts';

const pauseMsMin = 1_000;
const pauseMsMax = 15_000;
/** The interval between queries while enough peers are connected. All of those peers may be former members. */
const compareEveryMs = 30_000;
/** How long a replica with enough connected peers may take to leave an epoch whose end is known. */
const leaveMsMax = 60_000;

export interface ScoutParts {
  /** The epoch that this replica is in. */
  readonly own: EpochDocument;
  /** The scout adds the epochs that it learns. */
  readonly epochs: EpochChain;
  /** Returns the addresses from the config and from every known epoch. */
  readonly addresses: () => readonly string[];
  /** True if too few peers are connected to be sure that one is honest. */
  readonly hasTooFewPeers: () => boolean;
  /** True if this replica has no leader, or under Basic Paxos no majority. */
  readonly isLeaderless?: () => boolean;
  /** [CHP-9] Returns where the live mains are. Null or absent, unless this replica is an auxiliary. */
  readonly mainsPosition?: () => MainsPosition | null;
  /** The last decided block; at height 0 that of the genesis document. */
  readonly head: () => { readonly height: Height; readonly hash: Hash };
  /** Called when more epochs are known. */
  readonly onEpochsLearnt: () => Promise<void>;
  /** [EPO-19] Called once if the epoch has provably ended, and no peer helps this replica to reach the end. */
  readonly onLeftBehind: () => void;
  /** [EPO-32] This replica has decided a block that is not in the history that ended the epoch. Called once. */
  readonly onFork: (height: Height) => void;
  /** [VER-8] Called once if a later epoch is proved, and this build does not know its rules. */
  readonly onUnknownRules: (epoch: EpochDocument) => void;
  /** [REC-23] Called if operators have signed a recovery that this replica has not accepted. */
  readonly onUnknownRecovery: () => void;
  readonly logger: Logger;
}

export class EpochScout {
  readonly #parts: ScoutParts;
  readonly #closing = new AbortController();
  readonly #nodes: RemoteNodes;
  #timer: NodeJS.Timeout | undefined;
  readonly #backoff = new Backoff({ firstMs: 2 * pauseMsMin, maxMs: pauseMsMax });
  #next = 0;
  /** The height at which this replica was last found to be behind, or null. */
  #stuckAt: number | null = null;
  #compareAt = 0;
  /** When the end of the epoch was first known while enough others were connected. */
  #epochEndKnownAt: number | null = null;
  #mainsTimer: NodeJS.Timeout | undefined;
  /**
   * [EPO-42] In crash-fault mode a leader may have left with the epoch's last block. False if this replica has come
   * back because nobody served that block: its election then needs time.
   */
  readonly #watchesLeader: boolean;

  constructor(parts: ScoutParts) {
    this.#parts = parts;
    this.#watchesLeader = !isByzantine(parts.own.protocol) && parts.epochs.last.epoch === parts.own.epoch;
    this.#nodes = remoteNodesAt(parts.addresses, parts.epochs, this.#closing.signal);
    this.#scheduleCheck(Math.max(pauseMsMin, 2 * parts.own.parameters.viewTimeoutMs));
    if (parts.mainsPosition?.()) this.#watchMains(parts.mainsPosition);
  }

  close(): void {
    this.#closing.abort();
    clearTimeout(this.#timer);
    clearInterval(this.#mainsTimer);
  }

  /** [CHP-9] Ends an auxiliary's role when the mains have left its epoch, and a proof confirms that. */
  #watchMains(mainsPosition: () => MainsPosition | null): void {
    const { own, epochs, onEpochsLearnt, onLeftBehind, logger } = this.#parts;
    const { viewTimeoutMs, heartbeatMs } = own.parameters;
    const hasEnded = () => epochs.last.epoch > own.epoch;
    const watch = new MainsWatch({ viewTimeoutMs, hasReturned: hasEnded(), now: performance.now() });
    const backoff = new Backoff({ firstMs: pauseMsMin, maxMs: pauseMsMax });
    let askAt = 0;

    const checkMains = async () => {
      const now = performance.now();
      if (!watch.recordAndCheckDue(mainsPosition() ?? 'here', now)) return;

      if (hasEnded()) {
        clearInterval(this.#mainsTimer);
        logger.info({ epoch: own.epoch, latest: epochs.last.epoch }, 'the mains have left this epoch');
        // The observer reads the proof from the file.
        await onEpochsLearnt();
        return onLeftBehind();
      }

      if (now < askAt) return;
      askAt = now + backoff.takePauseMs();
      await this.#fetchEpochs();
    };
    this.#mainsTimer = setInterval(() => void checkMains(), heartbeatMs).unref();
  }

  #scheduleCheck(ms: number): void {
    if (this.#closing.signal.aborted) return;
    this.#timer = setTimeout(() => void this.#checkForLaterEpochs(), ms);
    this.#timer.unref();
  }

  async #checkForLaterEpochs(): Promise<void> {
    const { hasTooFewPeers, own, epochs, head, onLeftBehind, onFork, logger } = this.#parts;
    const { height, hash } = head();
    if (epochs.rulesOutBlock({ epoch: own.epoch, height, hash })) return onFork(height);
    if (epochs.rulesOutEpoch(own)) return onFork(own.start.height);
    if (epochs.beyond !== null) return this.#parts.onUnknownRules(epochs.beyond);

    // Other parts of the node add proofs to the same epochs.
    this.#reportRecovery();
    if (this.#closing.signal.aborted) return;

    // Mains with new keys may stay connected to an auxiliary, which cannot read their statuses (EPO-23).
    const hearsNoMain = this.#parts.mainsPosition?.() === 'silent';
    const mayLackLastBlock = this.#watchesLeader && this.#parts.isLeaderless?.() === true;
    if (!hasTooFewPeers() && !hearsNoMain && !mayLackLastBlock) {
      this.#backoff.reset();
      this.#stuckAt = null;
      return this.#checkEpochsWhileConnected();
    }

    this.#epochEndKnownAt = null;
    if (epochs.last.epoch === own.epoch) await this.#fetchEpochs();
    if (this.#closing.signal.aborted) return;

    if (epochs.last.epoch > own.epoch) {
      // A peer may still be answering this replica's requests.
      if (this.#stuckAt === head().height) {
        logger.warn(
          { epoch: own.epoch, latest: epochs.last.epoch },
          'this epoch has ended, and no reachable peer serves its last blocks',
        );
        return onLeftBehind();
      }
      this.#stuckAt = head().height;
      return this.#scheduleCheck(pauseMsMin);
    }

    this.#scheduleCheck(withJitter(this.#backoff.takePauseMs()));
  }

  /**
   * [EPO-32] Checks for later epochs. Members of an ended epoch could keep a replica there, and sign any blocks for it.
   */
  async #checkEpochsWhileConnected(): Promise<void> {
    const { own, epochs, onLeftBehind, logger } = this.#parts;
    const now = performance.now();
    if (epochs.last.epoch > own.epoch) {
      this.#epochEndKnownAt ??= now;
      if (now - this.#epochEndKnownAt > leaveMsMax) {
        logger.warn(
          { epoch: own.epoch, latest: epochs.last.epoch },
          'this epoch has ended, and its members do not serve its last blocks',
        );
        return onLeftBehind();
      }
    } else if (now >= this.#compareAt) {
      this.#compareAt = now + compareEveryMs;
      await this.#fetchEpochs();
    }

    this.#scheduleCheck(pauseMsMin);
  }

  /** Asks the next address, or in crash-fault mode all addresses. */
  async #fetchEpochs(): Promise<void> {
    const { all } = this.#nodes;
    const next = this.#next++ % all.length;
    const asked = isByzantine(this.#parts.own.protocol) ? all.slice(next, next + 1) : all;
    await Promise.all(asked.map((node) => this.#fetchEpochsFrom(node)));
  }

  async #fetchEpochsFrom(node: KnownNode): Promise<void> {
    const { epochs, onEpochsLearnt, logger } = this.#parts;
    const { url } = node;
    const answer = await this.#nodes.fetchEpochsFrom(node);
    if (answer.fork !== null) logger.error({ url, code: answer.code }, 'this node reports a different end of an epoch');
    maybeLogUnknownRecovery(url, answer, logger);

    if (answer.epochs === 0) logger.debug({ url, code: answer.code }, 'asked for later epochs');
    else {
      logger.info({ url, latest: epochs.last.epoch }, 'later epochs are known');
      await onEpochsLearnt();
    }
    this.#reportRecovery(answer.code === 'recovery-unknown');
  }

  /** Reports an unaccepted recovery that the epochs show, or that a node has just answered with. */
  #reportRecovery(wasRefused = false): void {
    const { epochs, onUnknownRecovery } = this.#parts;
    if (this.#closing.signal.aborted) return;
    if (wasRefused || epochs.unacceptedRecovery !== null) onUnknownRecovery();
  }
}

function remoteNodesAt(addresses: () => readonly string[], epochs: EpochChain, signal?: AbortSignal): RemoteNodes {
  return new RemoteNodes({ list: () => addresses().map((url) => ({ name: url, url })), epochs, signal });
}

/** [REC-23] Logs a recovery that this replica does not follow until its own operator accepts it. */
export function maybeLogUnknownRecovery(url: string, { code }: EpochSyncResult, logger: Logger): void {
  if (code === 'recovery-unknown')
    logger.error(
      { url, code },
      'operators have recovered this network: `synod recover accept`, or this replica stays behind',
    );
}

/**
 * [EPO-32] Asks every known address for later epochs before this replica trusts its peers.
 * Stores the result in the epochs file. Returns a recovery of the last of those epochs that is not accepted here.
 */
export async function fetchEpochsBeforeStart(
  config: NodeConfig,
  genesis: Genesis,
  logger: Logger,
): Promise<UnacceptedRecovery | null> {
  const epochs = (await readEpochs(config.epochsFile, genesis, logger)) ?? new EpochChain({ genesis, crypto: native });
  const before = epochs.last.epoch;

  const nodes = remoteNodesAt(() => knownAddresses(epochs, config.peers.values()), epochs);
  for (const [url, answer] of await nodes.fetchEpochsFromAll()) maybeLogUnknownRecovery(url, answer, logger);
  if (epochs.beyond !== null) throw unknownRulesError(epochs.beyond);

  if (epochs.last.epoch > before) {
    await mkdir(config.dataDir, { recursive: true, mode: 0o700 });
    await writeEpochs(config.epochsFile, epochs, genesis);
  }
  return epochs.unacceptedRecovery;
}

/**
 * Returns the configured addresses, then the last one of each present or former member.
 * A member that often moves counts once.
 */
export function knownAddresses(epochs: EpochChain, peers: Iterable<string>): string[] {
  const addresses = new Map<string, string>();
  for (const { name, address } of epochs.documents.flatMap(({ members }) => members)) {
    const url = usableAddress(address);
    if (url !== undefined) addresses.set(name, url);
  }
  return [...new Set([...peers, ...addresses.values()])];
}
