// Loads epoch proofs for a command. An epoch proof shows that one set of members ended its epoch and named the next
// set, like a validator set change that a light client verifies.
//
// Every proof is verified, starting from the genesis document. So the file may come from anybody: a false file is
// refused, and an old one only lacks the newest epochs. A proof of a recovery counts only if this host has accepted
// that recovery's hash.
//
// A verifier uses all that it was given: the file of `--epochs`, and the file of each node in the named folder. So an
// old file never hides an epoch that another file proves.

import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type EpochsFileProblem, isEpochsFile } from '../../client/epochs-reader.ts';
import { decodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { LeadingProofs } from '../../client/proofs/file-proofs.ts';
import { SAME_GENESIS_BYTES } from '../../client/proofs/not-proved.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { dataPaths, loadConfig, type NodeConfig } from '../../daemon/config.ts';
import { forgedEpochError, unknownRulesError } from '../../daemon/node/history-error.ts';
import { isSystemErrorOf } from '../../protocol/base/system-error.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { readStoredFileSync } from '../../storage/stored-file.ts';
import { CommandError } from './errors.ts';
import { readBoundedFile, readMagicBytes } from './input-files.ts';
import { CONFIG_FILE } from './network-files.ts';
import { printNotice } from './output.ts';

/** No rule limits a file of epoch proofs (WIRE-54). This is the most that Node reads in one call. */
const EPOCHS_FILE_BYTES_MAX = 2 ** 31 - 1;

/** The folder that `--network` names. Both fields are null for a genesis file, and `config` for a whole network. */
interface NamedFolder {
  readonly directory: string | null;
  readonly config: NodeConfig | null;
}

export interface LoadedEpochs {
  /** All epochs that the files prove, or only the first. */
  readonly epochs: EpochChain;
  /** The file that proves the most epochs. Undefined if there is no file. */
  readonly epochsFile: string | undefined;
}

/** Returns a node's file of epoch proofs, or undefined if it has none yet. */
export const ownEpochsFile = ({ epochsFile }: NodeConfig): string | undefined =>
  existsSync(epochsFile) ? epochsFile : undefined;

/**
 * Returns the data paths of the named node, or of all nodes in a network's folder. The usual place counts too, because
 * a config may be damaged, and a copied one may name a path of another host.
 */
export function listNodeData({ directory, config }: NamedFolder): Pick<NodeConfig, 'epochsFile' | 'logDir'>[] {
  if (directory === null) return [];

  const folders = config === null ? readdirSync(directory).map((name) => join(directory, name)) : [directory];
  return folders.flatMap((folder) => {
    const file = join(folder, CONFIG_FILE);
    const loaded = config ?? (existsSync(file) ? loadConfig(file) : null);
    if (loaded === null) return [];
    if (!('refused' in loaded) && existsSync(loaded.dataDir)) return [loaded];
    return [dataPaths(join(folder, 'data'))];
  });
}

/** Returns the given file of epoch proofs, and then those of the nodes in the folder. */
export function listEpochsFiles(folder: NamedFolder, given: string | undefined): string[] {
  const found = listNodeData(folder).flatMap(({ epochsFile }) => (existsSync(epochsFile) ? epochsFile : []));
  return [...new Set(given === undefined ? found : [given, ...found])];
}

/**
 * [EPO-11] Returns the epochs that the given file and the folder prove together. Throws if two files disagree.
 * A node's damaged file is reported and skipped if another file is sound, because that node fetches the proofs anew.
 * @param epochs the epochs that are known already, which this call extends
 */
export function loadKnownEpochs(
  genesis: Genesis,
  folder: NamedFolder,
  given: string | undefined,
  epochs = new EpochChain({ genesis, crypto: native }),
): LoadedEpochs {
  const damaged: { readonly file: string; readonly problem: EpochsFileProblem }[] = [];
  let epochsFile: string | undefined;

  for (const file of listEpochsFiles(folder, given)) {
    const before = epochs.last;
    const problem = decodeEpochsFile(readEpochsFile(file), genesis, epochs);
    if (problem instanceof EpochChain) {
      if (epochsFile === undefined || epochs.last !== before) epochsFile = file;
      continue;
    }

    const showsOtherHistory = ['epoch-fork', 'recovery-unknown', 'rules-unknown'].includes(problem.refused);
    if (file === given || showsOtherHistory || problem.forged !== undefined) throw epochsFileError(file, problem);
    damaged.push({ file, problem });
  }

  for (const { file, problem } of damaged) {
    if (epochsFile === undefined) throw epochsFileError(file, problem);
    printNotice(`${file} is skipped: ${problem.problem} [${problem.refused}]`);
  }
  return { epochs, epochsFile };
}

/** Returns the epochs that the file proves, or only the genesis epoch if there is no file. */
export const loadEpochs = (genesis: Genesis, file: string | undefined): EpochChain =>
  loadKnownEpochs(genesis, { directory: null, config: null }, file).epochs;

/** Returns no bytes for a file of another kind, which may be too large to read. */
export function readEpochsFile(file: string): Bytes {
  try {
    const isOtherFile = statSync(file).isFile() && !isEpochsFile(readMagicBytes(file));
    return isOtherFile ? new Uint8Array(0) : readBoundedFile(file, EPOCHS_FILE_BYTES_MAX);
  } catch (error) {
    // [DMG-17] A file with an unreadable sector is a damaged file.
    if (isSystemErrorOf(error, 'unreadable')) return readStoredFileSync(file).bytes;
    throw error;
  }
}

function epochsFileError(file: string, { refused, problem, beyond, forged }: EpochsFileProblem): Error {
  if (beyond !== undefined) return unknownRulesError(beyond);
  if (refused === 'recovery-unknown') return fileNotProvedError(file, refused);

  const sentence = `not proved: ${file}: ${problem}`;
  if (forged !== undefined)
    return new CommandError({ refused, sentence, remedy: forgedEpochError(forged, file).remedy });
  const remedy =
    refused === 'epoch-fork'
      ? 'Another file of epochs shows another history. Give the genesis file with --network, and the epochs of a replica that you trust with --epochs.'
      : [
          'Take the epochs of a replica of this network (GET /v1/epochs at its HTTP API), and the right genesis document. ' +
            "If this is a node's own file, rename the file, and run this command again: the node fetches the proofs anew.",
          refused === 'epochs-file-other-chain' ? SAME_GENESIS_BYTES : '',
        ];
  return new CommandError({ refused, sentence, remedy });
}

/** Adds the epoch proofs that came in this file, from the first on. */
export function addEpochProofsOrThrow(file: string, proofs: readonly Bytes[], epochs: EpochChain): void {
  const leading = new LeadingProofs(epochs);
  for (const proof of proofs) {
    const problem = leading.verifyNext(proof);
    if (problem !== null) throw fileNotProvedError(file, problem.refused);
  }
}

export const fileNotProvedError = (file: string, code: string): CommandError =>
  new CommandError({
    refused: code,
    sentence: `not proved: ${file}`,
    remedy:
      code === 'recovery-unknown'
        ? 'It rests on an earlier recovery. Accept that first: `synod recover accept HASH --network GENESIS.json`.'
        : `Check that the file and the genesis document belong to the same network. ${SAME_GENESIS_BYTES}`,
  });
