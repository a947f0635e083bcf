// Builds one epoch of a member: a core, the context for verifying its messages, and the replica that drives it.
// member.ts begins a run when the member starts, and whenever an epoch ends. The core starts from the log, or from the
// state of the previous core. All runs share the log, the connections and the APIs (EPO-12, EPO-22).
//
// The core also gets the marks of the vote guard, so it knows what its key has already signed.
// If the guard has lost its memory, a PBFT core starts in quarantine. A core in
// crash-fault mode cannot recover in that way, and the run is refused.

import { randomBytes } from 'node:crypto';
import { native } from '../../crypto/native.ts';
import { GuardError } from '../../keys/errors.ts';
import type { Guard } from '../../keys/guard/guard.ts';
import { guardRecoveryOf } from '../../keys/guard/recovery.ts';
import type { GuardState } from '../../keys/guard/rules.ts';
import { isFrozen } from '../../keys/guard/sign-state.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import { asHash, type Hash, type Height, type ReplicaId } from '../../protocol/base/types.ts';
import { blockHash } from '../../protocol/chain/block.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Core } from '../../protocol/core.ts';
import { makeCore } from '../../protocol/cores.ts';
import { ChainState } from '../../protocol/engine/chain-state.ts';
import type { CoreRecovery } from '../../protocol/engine/start.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { SeenSignatures } from '../../protocol/verify/verify.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { verifyContextOf } from '../loop/frame-decoder.ts';
import type { PeerTransport } from '../ports.ts';
import { version } from '../process/version.ts';
import type { Clock } from '../replica/clock.ts';
import type { EvidenceStore } from '../replica/evidence-store.ts';
import { Recorder } from '../replica/recorder.ts';
import { Replica } from '../replica/replica.ts';
import { recordingFolderAt } from '../replica/segment-files.ts';
import { hostTime } from '../shared/quorum-clock.ts';
import type { FileWatch } from './file-watch.ts';
import type { LastWriteFile } from './last-write.ts';
import type { NodeContext } from './node-context.ts';
import type { RecoveryWatch } from './recovery-watch.ts';

/** Signatures remembered as valid: a few windows of votes of a large cluster. */
const SEEN_SIGNATURES_MAX = 8_192;

/**
 * Hooks for tests that put an adversary around a real replica (test/support/lying-replica.ts).
 * Only code can set them: no flag, file or message can.
 */
export interface TestHooks {
  core?(core: Core, membership: { readonly genesis: Genesis; readonly self: ReplicaId }): void;
  peers?(transport: PeerTransport): PeerTransport;
}

/** The parts that outlive an epoch. */
export interface LastingParts extends NodeContext {
  readonly log: LogStore;
  readonly clock: Clock;
  readonly lastWrite: LastWriteFile;
  readonly files: Pick<FileWatch, 'assertInPlace'>;
  readonly recoveries: Pick<RecoveryWatch, 'refresh'>;
  readonly disk: { readonly isLow: boolean };
  readonly evidence: EvidenceStore;
  /** Null if recording is off. */
  readonly recorder: Recorder | null;
  readonly testHooks: TestHooks;
}

export interface EpochRunStart {
  readonly own: EpochDocument;
  /** The core's initial state, from the log or from the previous epoch run. */
  readonly from: Pick<CoreRecovery, 'log' | 'inherited' | 'connected'>;
  /** The guard of this replica's key in this epoch. */
  readonly guard: Guard;
  /** The guard's state in this epoch. The guard need not enter the epoch until the replica starts. */
  readonly marks: GuardState;
  /** The core that has ended the previous epoch in this process. */
  readonly before?: Core;
  readonly self: ReplicaId;
  /** The certificate of the log's head, at a start. Without a certificate, no client believes the head. */
  readonly headCertificate?: Certificate | null;
}

export interface EpochRun {
  readonly own: EpochDocument;
  readonly self: ReplicaId;
  readonly core: Core;
  readonly replica: Replica;
}

/**
 * [EPO-12] Builds the run synchronously. It takes no turn until its replica is started.
 * @throws GuardError guard-memory-lost
 */
export function beginEpochRun(
  parts: LastingParts,
  { own, from, guard, marks: state, self, before, headCertificate }: EpochRunStart,
): EpochRun {
  const { config, genesis, log, clock, disk, metrics, evidence, recorder, logger, testHooks } = parts;
  const { epoch } = own;
  const { quarantined, abstained } = state;
  if (isFrozen(state)) throw new GuardError('guard-frozen', { member: config.member, epoch });

  // A forgotten promise or accepted value would be missing from every quorum that includes this replica [CFT-R-1].
  const hasLostMemory = quarantined || abstained.view !== null;
  if (!isByzantine(own.protocol) && hasLostMemory)
    throw new GuardError('guard-memory-lost', { member: config.member, epoch });

  const core = makeCore(
    { genesis, document: own, self, crypto: native },
    {
      ...from,
      guard: guardRecoveryOf(state),
      quarantine: quarantined ? { nonce: randomBytes(32), abstained } : null,
    },
    clock.now(),
  );
  if (before !== undefined) core.inheritFrom(before);
  testHooks.core?.(core, { genesis, self });
  recorder?.enterEpoch({ epoch: own, self }, core);

  const verify = verifyContextOf(own, native, new SeenSignatures(SEEN_SIGNATURES_MAX));
  log.retainAtLeast(own.parameters.retainBlocksMin);
  const replica = new Replica({
    core,
    genesis,
    self,
    crypto: native,
    verify,
    log,
    guard,
    clock,
    written: isByzantine(own.protocol) ? undefined : () => parts.lastWrite.recordPosition(log.position),
    assertFilesInPlace: () => {
      parts.files.assertInPlace();
      // [REC-54] A newly accepted recovery stops the replica here, so no vote follows this write.
      parts.recoveries.refresh();
    },
    isDiskLow: () => disk.isLow,
    meter: metrics,
    logger,
    evidence,
    recorder,
    blockSigner: isByzantine(own.protocol)
      ? undefined
      : { self, epoch, sign: (membership) => guard.signDecided(membership) },
    // The epoch proof shows the end of an earlier epoch.
    head: { ...initialHeadOf(from, genesis), certificate: headCertificate?.epoch === epoch ? headCertificate : null },
  });

  return { own, self, core, replica };
}

/** Returns the recorder that all epochs share. Null if recording is off. */
export function createRecorder(context: NodeContext, own: EpochDocument, self: ReplicaId): Recorder | null {
  const { config, genesis, document, metrics, logger } = context;
  const { recorderMiB, recorderDir, member } = config;
  if (recorderMiB === 0) return null;
  return new Recorder({
    folder: recordingFolderAt(recorderDir),
    bytesMax: recorderMiB * 2 ** 20,
    chainId: genesis.chainId,
    genesisDocument: document,
    epoch: own,
    self,
    member,
    software: version(),
    startedAt: hostTime(),
    sha256: native.sha256,
    meter: metrics,
    logger,
  });
}

function initialHeadOf(
  { log: recovered, inherited }: EpochRunStart['from'],
  genesis: Genesis,
): { height: Height; hash: Hash } {
  const { head } = inherited?.chainState ?? new ChainState({ crypto: native, genesis });
  const here = { height: head.header.height, hash: asHash(head.hash) };
  if (recovered === null) return here;

  const last = recovered.decided.at(-1);
  if (last !== undefined) return { height: last.height, hash: last.hash };

  if (recovered.checkpoint !== null) {
    const { height, header } = recovered.checkpoint;
    return { height, hash: blockHash(native.sha256, header) };
  }
  return here;
}
