// The operators' side of a recovery: `synod recover freeze` and `synod recover draft` on simulated disks. The choice of
// the base, the lost blocks and the proof come from the code that the commands call.
//
// The operators do what the plan tells them, and force a recovery that may lose blocks. The judge knows more than they
// do, and compares the plan with the old history.

import { type Bytes, toHex } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import { decodeStoredCertificate } from '../../../../keys/guard/recovery.ts';
import { encodeSignState, lastEnteredEpoch, withFrozenEpoch } from '../../../../keys/guard/sign-state.ts';
import type { SimulationKey } from '../../../../keys/simulation-key.ts';
import { isAuxiliaryIn } from '../../../../protocol/base/modes.ts';
import type { Block } from '../../../../protocol/chain/block.ts';
import type { Gap } from '../../../../protocol/chain/gaps.ts';
import { epochOfLog } from '../../../../protocol/engine/begin-epoch.ts';
import { STATE_CHUNKS } from '../../../../protocol/engine/chain-state.ts';
import { withHeaders } from '../../../../protocol/engine/latest-certificates.ts';
import {
  extentOfLog,
  planRecovery,
  type RecoveryEvidence,
  type RecoveryPlan,
  startBlockOfEpoch,
} from '../../../../protocol/engine/recovery-plan.ts';
import { encodeRecoveryState, verifyRecoveryState } from '../../../../protocol/engine/recovery-state.ts';
import type { EpochDocument } from '../../../../protocol/epoch/document.ts';
import type { EpochProof } from '../../../../protocol/verify/epoch-proof.ts';
import { type Change, decodeControl, recoveryChanges } from '../../../../protocol/verify/verify.ts';
import { encodeCertificate } from '../../../../protocol/wire/codec.ts';
import { checkLostBlocks } from '../../checks/lost-blocks.ts';
import { fail } from '../../failure.ts';
import { memberIn, nodeOf } from '../../membership.ts';
import type { SimDisk } from '../../world/disk.ts';
import type { SimGuard } from '../../world/guard.ts';
import type { Keyring } from '../../world/keyring.ts';
import type { SimHistory } from './history.ts';
import { type AcceptedRecovery, latestEpochOn } from './hosts.ts';

/** The files of a stopped member that takes part in the recovery. */
export interface MemberFolder {
  readonly id: number;
  readonly disk: SimDisk;
  /** Null if the sign-states are lost. */
  readonly keyring: Keyring | null;
}

export interface SignedRecovery extends AcceptedRecovery {
  readonly plan: RecoveryPlan;
  readonly proof: EpochProof;
  /** By node number. */
  readonly newKeys: ReadonlyMap<number, SimulationKey>;
  /** The recovered chain, up to its base. */
  readonly blocks: readonly Block[];
}

/** Freezes these members, and returns their signed recovery. Fails if the plan hides a loss, or cannot work. */
export function draftRecovery(old: SimHistory, folders: readonly MemberFolder[], hasApp: boolean): SignedRecovery {
  const { genesis, crypto } = old.cluster;
  const plan = freezeAndPlan(old, folders, hasApp);
  const { epoch, base } = plan;
  const blocks = old.blocksUpTo(toHex(base.certificate.hash));
  judgePlan(old, plan, folders, blocks);

  // [REC-46] A key that knows a later epoch may have voted under the number of the recovered one.
  const keepsKey = ({ id, disk }: MemberFolder) =>
    plan.frozen.includes(`node-${id}`) && latestEpochOn(disk, genesis).epoch === epoch.epoch;
  const newKeys = new Map(folders.filter((folder) => !keepsKey(folder)).map(({ id }) => [id, old.newKey(id)]));
  const rotations = [...newKeys].map(
    ([id, { publicKey }]): Change => ({ change: 'replace-replica-key', name: `node-${id}`, publicKey }),
  );
  const at = { header: base.header, certificate: encodeCertificate(base.certificate) };
  const changes = recoveryChanges(native.sha256, epoch, at, rotations);
  const signers = epoch.members.map(({ id }) => nodeOf(epoch, id));
  const control = old.operators.sign(epoch, changes, [...newKeys.values()], signers);

  const proof = { headerBytes: base.header, certificate: base.certificate, control };
  const decoded = decodeControl(native.sha256, control);
  const epochs = old.proveEpochsTo(epoch.epoch, 'refused' in decoded ? [] : [decoded.digest]);
  const next = epochs.addEnd(proof);
  if ('refused' in next)
    fail('recovered-chain-orders', `the signed recovery is refused: ${next.refused} ${next.field}`);
  return { plan, proof, newKeys, blocks, epochs, state: verifyRecoveryState(plan.state, epochs, epoch.epoch, crypto) };
}

/** [REC-20] Freezes the member's key in the latest epoch that its disk knows, and returns that key's guard. */
export function freezeKey(id: number, keyring: Keyring, latest: EpochDocument): SimGuard {
  const guard = keyring.guardOf(latest.members[memberIn(latest, id)!]!.publicKey); // no member ever leaves here
  guard.file = encodeSignState(withFrozenEpoch(guard.durable, latest.epoch));
  return guard;
}

function freezeAndPlan(old: SimHistory, folders: readonly MemberFolder[], hasApp: boolean): RecoveryPlan {
  const { genesis, crypto } = old.cluster;
  const evidence = folders.map((folder) => freezeMember(old, folder, hasApp));
  const epochs = old.proveEpochsTo(Math.max(...evidence.map(({ memory }) => memory.epoch)));
  const plan = planRecovery(epochs, evidence, crypto);
  if (plan.base === null) fail('recovered-chain-orders', 'the plan has no base, although a log has blocks');

  // The draft says to copy the epochs to a member that has frozen an earlier one, and to freeze that member again.
  const behind = folders.filter(
    ({ disk, keyring }) => keyring && latestEpochOn(disk, genesis).epoch < plan.epoch.epoch,
  );
  for (const { disk } of behind) disk.latestEpoch = plan.epoch;
  return behind.length === 0 ? plan : freezeAndPlan(old, folders, hasApp);
}

/** Returns the content of the member's memory file. A main's application has executed all that its log has decided. */
function freezeMember(old: SimHistory, { id, disk, keyring }: MemberFolder, hasApp: boolean) {
  const { genesis, crypto } = old.cluster;
  const latest = latestEpochOn(disk, genesis);
  const epochs = old.proveEpochsTo(latest.epoch);
  const recovered = disk.recover();
  const signState = keyring && freezeKey(id, keyring, latest).durable;

  const lastCertified = disk
    .storedBlocks()
    .findLast(({ height, certificate }) => certificate && disk.decided.has(height));
  const certificates = [
    ...(signState?.lock ? [decodeStoredCertificate(signState.lock)] : []),
    ...(latest.epoch > 0 ? [startBlockOfEpoch(epochs, latest.epoch, crypto)!.certificate] : []), // just proved
    ...(lastCertified?.certificate ? [decodeStoredCertificate(lastCertified.certificate)] : []),
  ];
  const headerAt = (height: number) => (disk.decided.has(height) ? disk.headerAt(height) : undefined);

  const log = extentOfLog(disk);
  const state = log.from > 1 ? packStableState(disk) : null;
  const logEpoch = epochOfLog(native.sha256, genesis, recovered).epoch;
  const member = `node-${id}`;
  const runsApp = hasApp && !isAuxiliaryIn(latest, member);
  const memory = {
    member,
    epoch: latest.epoch,
    isFrozen: signState !== null,
    enteredEpoch: signState ? Math.max(lastEnteredEpoch(signState), logEpoch) : undefined,
    log,
    hasApp: runsApp,
    appHeight: runsApp && log.gaps ? disk.head : undefined,
    state: verifyRecoveryState(state, epochs, latest.epoch, crypto) && state,
  };
  const found = withHeaders(native.sha256, certificates, { head: disk.head, headerAt }, recovered);
  return { file: member, found, memory } satisfies RecoveryEvidence;
}

function packStableState(disk: SimDisk): Bytes | null {
  const { certificate, header } = disk.checkpoints.get(disk.stable) ?? {};
  if (!certificate || !header?.length) return null;
  const chunks = Array.from({ length: STATE_CHUNKS }, (_, chunk) => disk.chunkAt(disk.stable, chunk));
  return encodeRecoveryState({ certificate, header, chunks });
}

/** @param blocks the recovered chain, up to the plan's base */
function judgePlan(old: SimHistory, plan: RecoveryPlan, folders: readonly MemberFolder[], blocks: readonly Block[]) {
  const mains = folders.filter(({ id }) => old.mains.includes(id));
  const isHeld = ({ header, hash }: Block) => folders.some(({ disk }) => disk.block(header.height, hash) !== undefined);
  const isPruned = (height: number) => mains.some(({ disk }) => height <= disk.head - disk.retain);

  const unseen = plan.frozen.length < plan.frozenMin ? [{ from: blocks.length + 1, to: Infinity }] : [];
  const certified = plan.lost.map(({ height }): Gap => ({ from: height, to: height }));
  checkLostBlocks({
    decided: old.cluster.chain,
    recovered: new Map(blocks.map(({ header, hash }) => [header.height, toHex(hash)])),
    isStored: (height) => isHeld(blocks[height - 1]!) || isPruned(height),
    named: [...plan.lostBlocks, ...certified, ...unseen],
  });

  // [REC-44] No application runs here, so the judge asks whether one could execute the blocks up to the base.
  const reachesBase = ({ disk }: MemberFolder) => disk.head <= blocks.length && blocks.slice(disk.head).every(isHeld);
  if (plan.hasApp && !plan.lacksAppState && !mains.some(reachesBase))
    fail('recovered-chain-orders', `no application can reach the base ${blocks.length} with the blocks of the logs`);
}
