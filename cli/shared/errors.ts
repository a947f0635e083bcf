// The one place that turns an error into a message for the user and an exit code. Commands throw, and program.ts calls
// `printError`. The message has this form:
//
//   synod: the application ledger.js does not exist [app-missing]
//     Give the path of its JavaScript module; ...
//
// The code in brackets is stable, so scripts may match it. The sentence and the remedy may change. A user's mistake
// never shows a stack trace. An unknown error is a bug: it shows its stack, and asks for a report. `npm run docs`
// copies the table `commandErrors` to docs/reference/errors.md.
//
// [DMG-15] An error does not know the node's protocol, role or history, so it chooses no repair. It gives one of three
// remedies: remove the cause that the system has named, take an operator's file from a backup, or ask `node repair`.

import { basename } from 'node:path';
import { CommanderError } from 'commander';
import { ClientError, type ClientErrorCode } from '../../client/errors.ts';
import { SAME_GENESIS_BYTES } from '../../client/proofs/not-proved.ts';
import { escapeControls } from '../../crypto/exact-text.ts';
import { hidePasswordOf, hideUrlPasswords } from '../../crypto/url-passwords.ts';
import type { ConfigProblem } from '../../daemon/config.ts';
import { TlsFileError } from '../../daemon/http/key-pair.ts';
import { FROM_BACKUP } from '../../daemon/inspect/why/damage.ts';
import { HistoryError } from '../../daemon/node/history-error.ts';
import {
  GuardError,
  type GuardErrorCode,
  guardSentences,
  KeyError,
  type KeyErrorCode,
  keySentences,
} from '../../keys/errors.ts';
import { InputError } from '../../keys/text-file.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { classifySystemError, describeSystemError, type SystemErrorKind } from '../../protocol/base/system-error.ts';
import { isVolumeFull, StorageError, type StorageErrorCode, storageSentences } from '../../storage/errors.ts';
import { EXIT, type ExitCode } from './exit-codes.ts';
import { OutputError, printEscapedText } from './output.ts';

export { EXIT, type ExitCode };

const { failure, usage, notProved, unreachable, interrupted } = EXIT;

/** For each code, the exit code and the line of docs/reference/errors.md. The message itself gives the details. */
export const commandErrors = {
  usage: [usage, 'an argument is wrong; see `synod COMMAND --help`'],
  'input-too-large': [usage, 'a file or an input is larger than any valid one; check that it is the right one'],
  'input-encoding': [usage, 'a file or an input is not valid text; save it as UTF-8'],
  'input-not-json': [usage, 'a file or an argument is not valid JSON; correct the named place'],
  'output-exists': [usage, 'the file to write already exists, and nothing is overwritten; give a new path'],
  'output-unusable': [usage, 'the folder of the file to write is missing, or takes no file; give another path'],
  'config-unreadable': [usage, 'the config cannot be read; check its path and owner'],
  'config-invalid': [usage, 'the config is wrong; correct the named field'],
  'config-genesis': [usage, 'the config disagrees with the genesis document; correct the named field'],
  'file-unusable': [failure, 'the system refuses a file; check its owner and mode, its volume, and the disk'],
  'token-file-mode': [usage, 'users other than its owner may read or write a file of tokens; run `chmod 600` on it'],
  'token-needs-tls': [usage, 'a token would cross the network in plain text; use `https://`, or give `--allow-http`'],
  'token-unconfirmed': [
    unreachable,
    'a token has ended here, but another node may still accept it; connect that node, or forget it',
  ],
  'access-open': [usage, 'the node serves callers without a token; add `--close` or `--leave-open`'],
  'tls-unreadable': [
    failure,
    "a file of `http.tls` cannot be read; check its path, and that the node's user may read it",
  ],
  'tls-invalid': [
    usage,
    'a file of `http.tls` is invalid; give a certificate and its unencrypted key, both in PEM format',
  ],
  'genesis-unreadable': [usage, 'the genesis document cannot be read; check its path'],
  'genesis-invalid': [usage, "the genesis document is wrong; take the other members' copy, byte for byte"],
  'genesis-older': [
    usage,
    'the genesis document names earlier rules, or none; use the release that founded the network, or found a new one',
  ],
  'genesis-differs': [notProved, 'the genesis document has another chain id; do not start'],
  'party-invalid': [usage, 'the party file is damaged or not signed; ask for it again'],
  'party-record-invalid': [
    usage,
    "the kept party files are unreadable; delete that file, and add another party's copy",
  ],
  'party-changed': [notProved, 'the genesis document has changed your entry; do not start'],
  'directory-not-empty': [
    usage,
    'the directory already has files, and nothing is overwritten; give a new or empty directory',
  ],
  'no-free-ports': [failure, 'no range of free ports was found; give `--base-port`'],
  'evidence-incomplete': [
    unreachable,
    'no evidence was found, but a replica has not answered, or a part of its evidence is left out',
  ],
  'no-replica-answers': [
    unreachable,
    'no replica has answered; check that the replicas run, and that this is the right network',
  ],
  unreachable: [unreachable, 'no replica gives valid epoch proofs; start one, or give `--epochs`'],
  'not-in-time': [unreachable, 'no receipt came in time; the transaction may still be ordered'],
  'transfer-failed': [failure, 'the node does not run, or no other member has taken the lead; run `synod why`'],
  'probe-failed': [failure, 'the node is not alive or not ready, or the URL serves no user; run `synod why`'],
  'chain-empty': [failure, 'there is no block to export'],
  'blocks-missing': [
    failure,
    'some of the requested blocks are not stored; export other heights, or export from a node that has kept them',
  ],
  'epochs-unknown': [failure, 'a block is of an unknown epoch; give `--epochs`'],
  'control-file-malformed': [
    usage,
    'the file is not a valid reconfiguration; give the file as `synod change` wrote it',
  ],
  'operator-unknown': [usage, 'the key is not an operator key of the current members; sign with one that is'],
  'control-overtaken': [failure, 'another reconfiguration took effect first; draft and sign this change again'],
  'control-undone': [
    failure,
    'the reconfiguration took effect, but a later one has undone it; draft and sign it again',
  ],
  'control-not-decided': [
    failure,
    'the reconfiguration has not taken effect, but may still do so; see `synod change show`',
  ],
  'issuer-unknown': [usage, "the key is not one of the current issuers; sign with an issuer's key"],
  'issuer-of-other-party': [
    usage,
    'the change removes the issuer of a member that stays; check the key, or confirm with `--issuer-of NAME`',
  ],
  'issuer-left-behind': [
    usage,
    "the change leaves an issuer's key with a firm or operator that leaves; use `change party remove`, or add `--keep-issuer`",
  ],
  'grant-loses': [
    usage,
    'the new grant lacks the end or the name of the present one; give them, or add `--drop-end` or `--drop-name`',
  ],
  'grant-unknown': [
    failure,
    'the revocation has removed nothing, because this issuer had no grant of the key; see `synod grant list`',
  ],
  'grant-unconfirmed': [
    notProved,
    "the revocation is decided, but too few nodes have shown that the key had a grant; check `synod grant list` in a node's folder",
  ],
  'grant-ended': [usage, "the allowlist entry has already expired by the chain's time; give a later `--until`"],
  'grant-not-decided': [failure, 'the grant may still be ordered; check `synod grant list`'],
  'no-log': [failure, "the node's data directory has no log; start the node first, or check `dataDir` in its config"],
  'backup-of-auxiliary': [usage, 'the backup is of an auxiliary of `cheap-paxos`, which has no history to give'],
  'not-a-backup': [usage, 'the directory was not written by `synod backup`, so restoring it could double-sign'],
  'backup-damaged': [
    usage,
    'a file of the backup is missing, changed or added; copy the backup again, or take an older one',
  ],
  'backup-without-state': [failure, 'the log is pruned, and the application gives no state; see `synod why`'],
  'backup-conflict': [failure, 'another backup of the node still runs, or a repair has replaced its key; try again'],
  'original-running': [failure, 'the node that you want to restore or replace still answers; stop it first'],
  'backup-no-room': [failure, "the copy would fill the node's volume; give another `--out`"],
  'backup-unproven': [notProved, 'the backup would not restore; the message says why'],
  'blocks-lost': [
    EXIT.blocksLost,
    'the command has done its work, but the named blocks are lost; keep every older backup, which may have them',
  ],
  'app-failed': [failure, 'the application or its supervisor must run for this command; see its log'],
  'driver-unusable': [usage, 'the program, options or settings of `evm` or `abci` are wrong; the message says how'],
  'app-no-source': [
    failure,
    "no log, backup or other node could rebuild the application's state; start other members, or give `--from`",
  ],
  'too-few-votes': [
    failure,
    'fewer members than a quorum would vote afterwards; repair one member at a time (`recover` exits with 3 ' +
      'instead)',
  ],
  'votes-unknown': [
    unreachable,
    'too few members answer to tell whether a quorum votes; start the other members first',
  ],
  'nothing-to-undo': [
    failure,
    '`node repair --undo` is impossible: the quarantine has ended, or the previous sign-state file is missing',
  ],
  'memory-file-malformed': [
    usage,
    'a file for `recover draft` is damaged; give the files as `synod recover freeze` wrote them',
  ],
  'recovery-unneeded': [
    failure,
    'the network still orders, so a step of a recovery needs --force; the error says how to abandon the recovery',
  ],
  'recovery-without-base': [
    notProved,
    'the given files have no certified block that the members could reach; add the file of a node that has a log',
  ],
  'recovery-impossible': [
    failure,
    'nothing was frozen, because a recovery needs a quorum of operators, and at least one block',
  ],
  'recovery-other-key': [
    failure,
    "the recovery gives this member another key than the config's, or one that has voted in another history",
  ],
  'recovery-replaced': [failure, 'the node has accepted a recovery that replaces this one; delete the older file'],
  'recovery-loses': [notProved, 'decided blocks may be lost; look for more logs, receipts and exports'],
  'recording-missing': [
    usage,
    "no flight recording was found; give a node's `data/recorder`, or one of its `.flight` files",
  ],
  'recording-malformed': [usage, 'the file is not a valid flight recording'],
  'recording-damaged': [usage, 'a checksum in the recording is wrong; copy the file again'],
  'recording-version': [usage, 'another version of synod wrote the recording; replay it with that version'],
  'replay-differs': [failure, 'a step had another result; with the same version this is a bug, so please report it'],
  'app-missing': [failure, "the application's module does not exist; check `app`, and whether its volume is mounted"],
  'app-check-differs': [failure, 'two copies of the application return different hashes or results'],
  'app-check-forgets': [failure, 'the application has another height or hash after a restart'],
  'app-check-not-atomic': [
    failure,
    'the application was killed during a block, and has stored only a part of that block',
  ],
  'app-check-snapshot': [failure, 'a restored snapshot differs from its source'],
  'app-check-history': [failure, 'the code executes old blocks to another state than the one that a quorum has signed'],
  'app-code-unconfirmed': [
    failure,
    'some members do not report the code or the version that `change app switch` would activate, or the switch would end the keeping of ids',
  ],
  'app-patch-refused': [
    failure,
    '`change app switch --patch` or `change app skip` would change a state that a quorum may have signed, or too few members name the skipped transaction',
  ],
  'app-check-idle': [failure, 'the application has applied no transaction, so the check shows nothing'],
  'app-check-refused': [failure, 'the application has refused every sample, so the check shows too little'],
  'outcome-refused': [failure, 'the ledger has refused a submitted transaction, and that is proved'],
  'app-check-fails': [failure, 'the application throws, hangs or returns a malformed answer'],
  'sim-worker-ended': [failure, 'a process of the simulator ended; run its seed alone'],
  'input-invalid': [usage, 'the demo cannot order this Bitcoin block'],
  'not-ready': [
    failure,
    'a replica of the demo or of a test network did not start; the message or `--keep` gives its log',
  ],
  'replica-ended': [failure, 'a replica of the demo or of a test network ended; the message or `--keep` gives its log'],
  'no-primary': [failure, 'the demo or a test network found no replica that leads; check that a quorum runs'],
  'port-taken': [failure, 'another program has a port of the development network; stop it, or use other ports'],
  'network-stopped': [failure, 'the network of `synod/testing` has ended; start a new one'],
  'not-ordered': [failure, 'some transactions of the demo were not committed in time'],
  'all-replicas-ended': [failure, 'every replica of `synod dev` ended; their last lines say why'],
  output: [failure, 'writing to standard output failed; check the disk and its free space'],
  interrupted: [interrupted, 'a signal ended the command'],
} as const satisfies Record<string, readonly [ExitCode, string]>;

type CommandErrorCode = keyof typeof commandErrors;
type Remedy = string | readonly string[];

/** An error that the user can act on. Commands throw it, and program.ts prints it with its code and its remedy. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly code: string;
  /** An array has one line in each element. */
  readonly remedy: Remedy;
  readonly exit: ExitCode;

  /** `refused` passes on the code of a verifier, or of the rules for a change. Its exit code is `notProved`. */
  constructor(
    details: ({ readonly code: CommandErrorCode } | { readonly refused: string }) & {
      readonly sentence: string;
      readonly remedy?: Remedy;
      readonly exit?: ExitCode;
    },
  ) {
    super(details.sentence);
    this.code = 'code' in details ? details.code : details.refused;
    this.remedy = details.remedy ?? '';
    this.exit = details.exit ?? ('code' in details ? commandErrors[details.code][0] : notProved);
  }
}

export const usageError = (sentence: string, remedy: Remedy = '`synod --help` lists the commands.'): CommandError =>
  new CommandError({ code: 'usage', sentence, remedy });

/** Returns the error for a missing module. Its exit code is 1, so that a service manager tries again. */
export const appMissingError = (module: string): CommandError =>
  new CommandError({
    code: 'app-missing',
    sentence: `the application ${module} does not exist`,
    remedy: 'Give the path of its JavaScript module; the unit takes it from SYNOD_APP. Is its volume mounted?',
  });

const selfRepairAdvice =
  'A running node repairs its log by itself, if the volume has room for the repair. Start the node, and do what ' +
  '`synod why` says. Then run this command again. If the start fails, move the node to a sound disk ' +
  '(docs/manual/recover.md). Keep the log, because it may hold the only copy of old blocks.';

const askRepair = 'Run `synod node repair CONFIG`, which names the repair.';
const configFromBackup = `If the config is lost or damaged, ${FROM_BACKUP}.`;
const genesisFromBackup = `If genesis.json is lost or has changed, ${FROM_BACKUP}.`;
const keyFromBackup =
  `If a node's key file is lost or damaged, ${FROM_BACKUP}. ` +
  'If no backup has the key, run `synod node repair CONFIG --new-key`.';
const sameGenesis = `${genesisFromBackup} ${SAME_GENESIS_BYTES}`;

const remedies: Record<ConfigProblem['refused'], string> = {
  'config-unreadable': `Give the path of a config.json as \`synod init\` writes it. ${configFromBackup}`,
  'config-invalid': `Correct this field; docs/reference/config.md lists all of them. ${configFromBackup}`,
  'genesis-unreadable': `Give the path of the genesis.json that all members of this network hold. ${genesisFromBackup}`,
  'genesis-invalid': `Take the genesis.json of the other members, byte for byte: its hash is the chain id. ${genesisFromBackup}`,
  'genesis-older': `Use the release that founded this network, or found a new one (docs/manual/upgrade.md). If the document is new, do not accept it. ${genesisFromBackup}`,
  'config-genesis': `Start an observer or a future member with --observe. Otherwise make the config agree with the genesis document. ${configFromBackup} ${genesisFromBackup}`,
};

const recoveriesRemedy =
  'If the file `recoveries` is damaged, rename the file, and run `synod recover accept HASH --network GENESIS.json` ' +
  'with each hash that the operators have published.';

/** Returns the value, or throws the config problem as a `CommandError`. */
export function unwrapOrThrow<T extends object>(value: T | ConfigProblem): T {
  if (!isConfigProblem(value)) return value;

  const remedy = basename(value.file) === 'recoveries' ? recoveriesRemedy : remedies[value.refused];
  // A file with an unreadable sector is a damaged file, for which the code has the remedy.
  const isRefusedBySystem = value.field === '(file)' && classifySystemError(value.problem) !== 'unreadable';
  throw new CommandError({
    code: value.refused,
    sentence: `${value.file}: ${value.field}: ${value.problem}`,
    remedy: findFileAdvice(isRefusedBySystem ? value.problem : '') ?? remedy,
  });
}

const isConfigProblem = (value: object): value is ConfigProblem =>
  'refused' in value && 'file' in value && 'field' in value;

const keyAdvice: Partial<Record<KeyErrorCode | GuardErrorCode, string>> = {
  'key-file-exists': 'Give another path.',
  'key-file-missing': `Give the path of a file that \`synod init\` or \`synod keys generate\` wrote. ${keyFromBackup}`,
  'key-file-invalid': keyFromBackup,
  'key-seed-invalid': keyFromBackup,
  'key-mismatch': keyFromBackup,
  'key-file-mode': 'Run chmod 600 on it, and ask who may have read it. A Kubernetes secret needs `defaultMode: 0440`.',
  'key-file-owner': 'Run the command as the user who owns the key file.',
  'key-not-member': askRepair,
  'not-a-member':
    'This node was removed from the members, or has not been added yet. `synod start --observe` follows the ' +
    'chain until the node is a member.',
  'key-device': 'Nothing was signed. Check --key and --sign-with (docs/how-to/sign-in-a-device.md).',
  'key-passphrase':
    'One passphrase opens both `key` and `nextKey` of a replica. To change the passphrase of one, run ' +
    `\`synod keys decrypt FILE\` and \`synod keys encrypt FILE\`. ${keyFromBackup}`,
  'key-without-sign-state':
    'Make a new key together with its sign-state, and name that key in the config: `synod keys generate FILE ' +
    '--sign-state GENESIS`.',
  'key-passphrase-end':
    'No key was written. Remove that character from the file, the variable or the typed text. A key that was ' +
    'encrypted with the character still needs it.',
  'key-passphrase-encoding': 'Save the passphrase as UTF-8, or switch the terminal to UTF-8.',
  'key-passphrase-missing':
    'Give --passphrase-file FILE, name a passphraseFile in the config, or set SYNOD_PASSPHRASE.',
  'guard-missing': `Is the volume of the data directory mounted, and was the directory not moved? ${askRepair}`,
  'guard-damaged': askRepair,
  'guard-copied': `If the original replica still runs, do not start this copy. ${askRepair}`,
  'guard-wrong-owner': `${sameGenesis} If the key file is an older one, ${FROM_BACKUP}. If both are right, rename the sign-state file, and run \`synod node repair CONFIG\`.`,
  'guard-unbound':
    'Check the document: `synod genesis show FILE --party DIR`. To join a running network, run `synod genesis join` with an empty folder.',
  'guard-frozen':
    'If the network has lost its quorum, run `synod recover accept FILE --network NODE`. If the other members order ' +
    'without a recovery, run `synod node repair CONFIG --new-key` instead, and follow the steps that it prints.',
  'guard-behind': `Stop any second process with this key. ${askRepair}`,
  'guard-memory-lost':
    'Run `synod node repair CONFIG --new-key`, which gives the member a new key, and prints the further steps.',
  'guard-poisoned': 'Check the disk and its free space, then start again.',
  'guard-locked': 'Is the replica running already? One key must never run twice.',
  'guard-lock-unavailable': 'On Linux, install the flock command (util-linux).',
};

const storageAdvice: Partial<Record<StorageErrorCode, string>> = {
  'storage-damaged': selfRepairAdvice,
  'storage-lost-writes': selfRepairAdvice,
  'storage-floor-passed': `The sign-state may be an old copy. ${askRepair}`,
  'storage-open-failed': 'Check owner, mode and free space of dataDir; `synod node repair CONFIG` checks the files.',
  'storage-read-failed': 'Check the disk; `synod node repair CONFIG` checks the files.',
  'storage-wrong-chain': `Is dataDir right? ${sameGenesis}`,
  'storage-format-newer': 'Install the version of synod that wrote the log, or a later one.',
  'storage-format-older': 'Run the release that wrote the log. This version converts none (docs/manual/upgrade.md).',
  'storage-locked':
    'Is the node running already? Stop it, or wait for the end of the command that uses its files, such as a repair ' +
    'or a backup. The lock ends with its process, so there is no file to delete.',
  'storage-backend-unavailable':
    'RocksDB works on Linux x64 with glibc: install synod again there, or run `node tools/setup.mjs` in a clone. On other platforms, use LevelDB.',
  'storage-conversion-failed':
    'The log was not changed. Run `synod node repair CONFIG`, which records any damage. At its next start, the node then keeps the sound records, and fetches the rest.',
  'storage-not-writable': 'Check owner, mode and free space of dataDir.',
  'storage-gone':
    'If it was renamed, or its volume was unmounted, put the original back, and start the node. ' +
    'If the original is lost, or the node has run without it since, run `synod node repair CONFIG`, which names the repair.',
  'storage-no-room':
    'Nothing was changed. Enlarge the volume until `neededMiB` are free, or set `retainMiB`, and start again.',
  'storage-write-failed': 'Check the disk and its free space, then start again.',
};

const fullVolumeAdvice = [
  "The volume is full, or the user's quota on it. Set `retainMiB` well below its size, and start again: the node then deletes its oldest segments.",
  'If `retainMiB` is set already, the log has no segment that may go: it has log format 7, or the chain or the application needs its blocks.',
  'Then add 512 MiB to the volume or the quota, or move the folder data/log to a larger volume and leave a symbolic link.',
];

const inputAdvice: Record<InputError['code'], string> = {
  'input-too-large': 'Check that this is the right input.',
  'input-encoding': 'Save it as UTF-8.',
  'input-not-json': 'Correct that place, or take the file as synod wrote it.',
};

const mountAdvice =
  'Mount the volume for writing, and let no single file of a node be a mount point. If the system has made the volume read-only, check the disk first.';

const fileAdvice: Partial<Record<SystemErrorKind, string>> = {
  'read-only': mountAdvice,
  busy: mountAdvice,
  denied:
    "Check owner and mode of the file and of its folders. A node's user must be able to write all of the node's data.",
  'wrong-type':
    'The path leads to a folder where a file belongs, or the reverse. Correct the path, or rename what is in the way.',
  full: "Free some space on the volume, or enlarge it or the user's quota.",
  unreadable: 'Check the disk. If it fails, move the node (docs/manual/recover.md).',
  detached: 'The device or the server of the volume is gone. Mount the volume again.',
};

/** Returns the remedy if this reason shows that the system has refused a file. It precedes the remedy of any code. */
function findFileAdvice(reason: unknown): string | undefined {
  const kind = classifySystemError(reason);
  const advice = kind && fileAdvice[kind];
  return advice && `${advice} Then run this command again.`;
}

const otherSystemAdvice: Readonly<Record<string, string>> = {
  ENOENT: 'Check the path, and that its volume is mounted.',
  EADDRINUSE: 'Is the node running already? Otherwise stop the program that has this port, or choose another port.',
  EADDRNOTAVAIL: 'Give an address of this host.',
};

/** These errors may be temporary, so a supervisor should retry. */
const transientCodes: readonly string[] = ['guard-locked', 'guard-poisoned', 'key-file-io'];

const clientExits: Readonly<Partial<Record<ClientErrorCode, number>>> = {
  // Nobody answered, or not in time.
  'connect-timeout': EXIT.unreachable,
  'node-unreachable': EXIT.unreachable,
  'node-unavailable': EXIT.unreachable,
  'no-quorum': EXIT.unreachable,
  'genesis-mismatch': EXIT.usage,
  'not-a-node': EXIT.usage,
  'position-invalid': EXIT.usage,
  'position-foreign': EXIT.notProved,
  'history-fork': EXIT.notProved,
  'receipt-invalid': EXIT.notProved,
};

const clientAdvice: Readonly<Partial<Record<ClientErrorCode, string>>> = {
  'genesis-mismatch': SAME_GENESIS_BYTES,
  'recovery-unknown': 'On this host: `synod recover accept HASH`, with the same --network.',
  'recovery-missing': `Give a recovered node with --replica. If this is the folder of a node, stop the node, and run \`synod recover accept FILE\` here. The file \`recoveries\` beside genesis.json has one line for each hash. ${recoveriesRemedy}`,
  'repeat-unsafe': 'Do not get round this with a later --first-attempt or another --id: either could pay twice.',
  'first-attempt-missing':
    'Give every attempt with this --id the time of the first one as --first-attempt. An earlier time is always safe.',
  'first-attempt-ahead': "Check this host's clock, and the zone of --first-attempt. An earlier time is always safe.",
};

/** A message may quote a file or a peer, so only this function decides where a line ends. */
const joinLines = (lines: readonly string[]): string =>
  lines.map((line) => `${escapeControls(hideUrlPasswords(line))}\n`).join('');

/** Prints an error with its code and its remedy to standard error. Returns the exit code for that error. */
export function printError(error: unknown): number {
  const { text, exit } = explainError(error);
  printEscapedText(text);
  return exit;
}

export interface ExplainedError {
  readonly code: string;
  readonly sentence: string;
  /** One line in each element. */
  readonly remedy: readonly string[];
  /** All of the above, for standard error. */
  readonly text: string;
  readonly exit: number;
}

function formatError(given: string, code: string, exit: number, advice: Remedy = ''): ExplainedError {
  // A refused argument may be an address that is too malformed to be recognised as a URL.
  const refused = exit === usage ? process.argv.slice(2) : [];
  const sentence = hideUrlPasswords(refused.reduce((text, argument) => hidePasswordOf(argument, text), given));
  const remedy = [advice].flat().filter((line) => line !== '');
  const text = joinLines([`synod: ${sentence} [${code}]`, ...remedy.map((line) => `  ${line}`)]);
  return { code, sentence, remedy, text, exit };
}

/** Returns the message and the exit code for an error. */
export function explainError(error: unknown): ExplainedError {
  if (error instanceof CommandError) return formatError(error.message, error.code, error.exit, error.remedy);
  if (error instanceof InputError) return formatError(error.message, error.code, usage, inputAdvice[error.code]);
  if (error instanceof KeyError || error instanceof GuardError) {
    const sentence = appendFields({ ...keySentences, ...guardSentences }[error.code], error.fields);
    return formatError(
      sentence,
      error.code,
      transientCodes.includes(error.code) ? failure : usage,
      findFileAdvice(error.fields.errno ?? error.cause) ?? keyAdvice[error.code],
    );
  }

  if (error instanceof StorageError)
    return formatError(
      appendFields(storageSentences[error.code], error.fields),
      error.code,
      failure,
      isVolumeFull(error) ? fullVolumeAdvice : (findFileAdvice(error.fields.reason) ?? storageAdvice[error.code]),
    );

  // By name, because every node loads this file, and only some load hosting/.
  if (error instanceof Error && error.name === 'AppError')
    return formatError(
      printableUpTo(1_000)(error.message.replace(/^[a-z-]+: /, '')),
      'app-failed',
      failure,
      commandErrors['app-failed'][1],
    );

  if (error instanceof TlsFileError)
    return formatError(error.message, error.code, commandErrors[error.code][0], commandErrors[error.code][1]);
  if (error instanceof HistoryError) return formatError(error.message, error.code, usage, error.remedy);

  if (error instanceof ClientError)
    return formatError(
      error.message.replace(/^[a-z-]+: /, ''),
      error.code,
      clientExits[error.code] ?? failure,
      clientAdvice[error.code],
    );

  if (error instanceof CommanderError)
    return explainError(usageError(error.message.replace(/^error: /, '').replaceAll('\n', ' ')));
  if (error instanceof OutputError)
    return formatError(error.message, 'output', failure, 'Check the disk of that file, and its free space.');

  if (isSystemError(error)) {
    const isOfNetwork = 'address' in error || 'hostname' in error;
    const advice = isOfNetwork ? undefined : findFileAdvice(error);
    if (advice !== undefined) return formatError(describeSystemError(error), 'file-unusable', failure, advice);
    const remedy = otherSystemAdvice[error.code] ?? 'Remove the cause that the system names, and try again.';
    return formatError(error.message, /^\w+$/.test(error.code) ? error.code.toLowerCase() : 'unknown', failure, remedy);
  }

  const frames = error instanceof Error ? (error.stack?.match(/^ {4}at .*/gm) ?? []) : [];
  const sentence = 'this is a bug, please report it with these lines';
  const remedy = [String(error), ...frames];
  const text = joinLines([`synod: ${sentence} [internal]`, ...remedy]);
  return { code: 'internal', sentence, remedy, text, exit: failure };
}

function appendFields(sentence: string, fields: Readonly<Record<string, string | number>>): string {
  const facts = Object.entries(fields).map(([name, value]) => `${name} ${value}`);
  return facts.length === 0 ? sentence : `${sentence} (${facts.join(', ')})`;
}

/**
 * True for an operating system error: a missing file, a port in use, a full disk.
 * Node's message names the path or port.
 */
function isSystemError(error: unknown): error is Error & { readonly code: string } {
  return error instanceof Error && 'syscall' in error && 'code' in error && typeof error.code === 'string';
}
