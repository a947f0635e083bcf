// [DMG-16] Gives a node a new key in place of one that can never vote again, and says how the network accepts that key.
// `synod node repair --new-key` uses this file, and `synod restore --new-key` prints the same steps.
//
// A key cannot vote again if its file is lost, or if it has lost its promises in crash-fault mode (CFT-R-1). A new key
// has signed nothing, so its empty sign-state is true, and the log stays. The new key takes the name of the old file.
// So the config does not change, and a config from any backup names the right file.
//
// The old sign-states are renamed first, and the new one is written last. So after a crash in between, no key has a
// sign-state. Otherwise the old key could come back from a backup, and vote with a sign-state that was rolled back.

import { existsSync, readdirSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { loadGenesis, type NodeConfig } from '../../daemon/config.ts';
import { FROM_BACKUP } from '../../daemon/inspect/why/damage.ts';
import { signStatePathOf } from '../../daemon/node/node-keys.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { identityNotePathOf } from '../../keys/guard/file-identity.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { loadEpochs, ownEpochsFile } from '../shared/epochs-file.ts';
import { unwrapOrThrow, usageError } from '../shared/errors.ts';
import { inspectKeyFile, tryInspectKeyFile, writeKeyFile } from '../shared/key-files.ts';
import { createSignState } from '../shared/network-files.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { commandLine, writeLine } from '../shared/output.ts';
import { requirePassphrase } from '../shared/passphrase.ts';
import { loadNodeEpochs } from '../shared/quorum-check.ts';
import { suggestStartCommand } from '../shared/systemd-advice.ts';
import { moveAside } from './aside-files.ts';
import { isMember } from './restore-advice.ts';
import { replaceSignedStatesIfLost } from './signed-states.ts';

/**
 * Renames the node's keys and sign-states, and writes new ones. The key is encrypted, unless the old one was not.
 * The caller holds the lock of the data folder.
 */
export async function replaceKey(config: NodeConfig, passphraseFile: string | undefined): Promise<void> {
  const { genesis } = unwrapOrThrow(loadGenesis(native, config.genesis));
  assertNoMemberKeyRemains(config, genesis);

  // Without the file of `key`, `nextKey` is the node's only key.
  const path = config.nextKey ?? config.key;
  const signState = signStatePathOf(config, path);
  const oldKeys = [...new Set([config.key, path])];
  const oldSignStates = [...new Set(oldKeys.map((key) => signStatePathOf(config, key)))];

  const file = passphraseFile ?? config.passphraseFile ?? undefined;
  const isPlain = file === undefined && tryInspectKeyFile(path)?.encrypted === false;
  const passphrase = isPlain ? null : await requirePassphrase({ file, purpose: 'the new key', isNew: true });

  for (const each of oldSignStates.filter(existsSync)) await moveAside(each, identityNotePathOf);

  // [SIGN-5] Only the old keys can have signed a state that a lost record has held.
  const doubted = oldKeys.flatMap((key) => tryInspectKeyFile(key)?.publicKey ?? []);
  await replaceSignedStatesIfLost(config.dataDir, doubted);
  for (const each of oldKeys.filter(existsSync)) await moveAside(each);
  await rm(identityNotePathOf(signState), { force: true });

  // [DMG-9] No key that has forgotten anything is left.
  const damage = new DamageRecord(config.dataDir);
  for (const part of ['rollback', 'promises', 'signed-states'] as const) await damage.recordHealed(part);

  const secret = SecretKey.generate();
  await writeKeyFile(path, secret, passphrase);
  await createSignState(signState, secret, genesis);
  await writeLine(`${path}: ${config.member}, with a new key: ${toHex(secret.publicKey)}`);
}

/** Refuses if only one of two keys is lost, and the other is the member's key. A quorum may depend on that key. */
function assertNoMemberKeyRemains(config: NodeConfig, genesis: Genesis): void {
  const { key, nextKey, file, member } = config;
  if (nextKey === null) return;
  const [remaining, other] = [key, nextKey].filter((path) => tryInspectKeyFile(path) !== undefined);
  if (remaining === undefined || other !== undefined) return;

  const self = loadEpochs(genesis, ownEpochsFile(config)).last.members.find(({ name }) => name === member);
  if (self === undefined || toHex(self.publicKey) !== inspectKeyFile(remaining).publicKey) return;
  throw usageError(
    `${member} needs no new key, because its key is in ${remaining}`,
    `In ${file}, set \`key\` to that file, and remove \`nextKey\`. Then run \`synod node repair CONFIG\`.`,
  );
}

/** If an epoch change has replaced the node's key, returns where the member's current key may be. Otherwise null. */
export function describeRetiredKey(files: NodeFiles, epoch: EpochDocument): string | null {
  const { config, keys } = files;
  const self = epoch.members.find(({ name }) => name === config.member);
  const earlier = loadNodeEpochs(files).documents.flatMap(({ members }) => members);
  const isRetired = keys.every(({ owner }) => earlier.some(({ publicKey }) => equalBytes(publicKey, owner.publicKey)));
  if (self === undefined || isMember(files, epoch) || !isRetired) return null;

  const folder = dirname(config.key);
  const current = readdirSync(folder)
    .filter((name) => name.endsWith('.key'))
    .find((name) => tryInspectKeyFile(join(folder, name))?.publicKey === toHex(self.publicKey));
  const problem = `${self.name} no longer has the key in ${config.key}`;
  return current === undefined
    ? `${problem}; if the key file is an older one, ${FROM_BACKUP}, and run this command again instead`
    : `${problem}; set \`key\` in ${config.file} to ${join(folder, current)}, and run this command again instead`;
}

/** Returns the lines that start a sound node. If the epoch lists it with another key, they also bring its key in. */
export function describeStepsToStart(files: NodeFiles, epoch: EpochDocument, node: string | undefined): string[] {
  const { config, keys } = files;
  const { member } = config;
  const command = commandLine`synod start ${node ?? []} ${isMember(files, epoch) ? [] : '--observe'}`;
  const start = `next: ${suggestStartCommand(config.file, command)}`;
  const key = keys.at(-1);
  if (key === undefined || isMember(files, epoch) || !epoch.members.some(({ name }) => name === member)) return [start];

  const file = `rotate-${toHex(key.owner.publicKey).slice(0, 8)}.json`;
  const network = ['--network', node ?? config.file];
  return [
    'first: if the other members have lost their quorum, follow `synod recover --help` instead',
    start,
    commandLine`then: synod change member rotate ${member} --key ${key.path} ${network} --out ${file}`,
    commandLine`then, the operator of ${member}: synod change sign ${file} --key OPERATOR.key ${network}`,
    commandLine`then, when the node has caught up to HEIGHT: synod change member promote ${file} --key ${key.path} --at HEIGHT`,
    commandLine`then: synod change submit ${file} ${network}`,
    'last: make a new backup, because no older one has this key',
  ];
}
