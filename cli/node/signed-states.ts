// [SIGN-5] `synod node repair --signed-states`: replaces a lost record of signed states by one in which the node's keys
// are in doubt. An empty record would let the member contradict what it has signed. A key in doubt signs no state until
// the other members have certified a newer one, so the command is safe under every protocol, and asks nobody.
//
// Under Cheap Paxos, every quorum of statements needs every main. There the doubt would never end, so the member needs
// a new key.

import { toHex } from '../../crypto/bytes.ts';
import type { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { findSigningRecordProblem, readDoubtedKeys, writeSigningRecord } from '../../hosting/execution/certified.ts';
import { EMPTY_RECORD } from '../../protocol/app/signing.ts';
import { mainMembers, quorumsOf } from '../../protocol/base/modes.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { writeLine } from '../shared/output.ts';

export const SIGNED_STATES_HELP =
  "use this if the record of the application's signed states is damaged or missing; the member then signs states " +
  'again as soon as a quorum of the other members has certified a new one, or when it has a new key';

/** Prints and records the damage, if there is any. Returns the options that repair it. */
export async function diagnoseSignedStates(
  { config: { dataDir } }: NodeFiles,
  damage: DamageRecord,
): Promise<string[]> {
  const problem = findSigningRecordProblem(dataDir);
  if (problem === undefined) return [];
  await damage.recordDamage('signed-states', problem);
  await writeLine(`signed states: damaged (${problem})`);
  return ['--signed-states'];
}

/** True if the member's key is in doubt, or would be after a repair, and the other members cannot end that doubt. */
export function isDoubtEndless({ config: { dataDir, member }, keys }: NodeFiles, epoch: EpochDocument): boolean {
  const signers = mainMembers(epoch);
  const self = signers.find(({ name }) => name === member);
  if (self === undefined || signers.length > quorumsOf(epoch).quorum) return false;

  // A node that has its next key already needs no other.
  const ownKey = toHex(self.publicKey);
  if (publicKeysOf(keys).some((key) => key !== ownKey)) return false;
  return findSigningRecordProblem(dataDir) !== undefined || readDoubtedKeys(dataDir).includes(ownKey);
}

/** Returns false, and changes nothing, if the record is sound. `doubted` has public keys in hex. */
export async function replaceSignedStatesIfLost(dataDir: string, doubted: readonly string[]): Promise<boolean> {
  if (findSigningRecordProblem(dataDir) === undefined) return false;
  await writeSigningRecord(dataDir, { ...EMPTY_RECORD, doubted });
  return true;
}

export const publicKeysOf = (keys: NodeFiles['keys']): string[] => keys.map(({ owner }) => toHex(owner.publicKey));

export async function repairSignedStates(
  { config: { dataDir }, keys }: NodeFiles,
  damage: DamageRecord,
): Promise<void> {
  if (!(await replaceSignedStatesIfLost(dataDir, publicKeysOf(keys)))) return;
  await damage.recordHealed('signed-states');
  await writeLine('signed states: replaced; the member signs again when the others have certified a new state');
}
