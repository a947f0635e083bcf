// Generates docs/reference/errors.md. It asks the command line for its messages and exit codes. The program never
// prints the few descriptions in this file, and their types make the compiler ask for a missing one.

import { commandErrors, EXIT, explainError } from '../../cli/shared/errors.ts';
import { clientErrors } from '../../client/errors.ts';
import { HistoryError } from '../../daemon/node/history-error.ts';
import { problems } from '../../daemon/shared/problem-codes.ts';
import { GuardError, guardSentences, KeyError, keySentences } from '../../keys/errors.ts';
import type { ControlProblem } from '../../protocol/engine/chain-state.ts';
import type { ControlFlaw } from '../../protocol/epoch/control.ts';
import type { VerifyCode } from '../../protocol/verify/verify-certificate.ts';
import { StorageError, storageSentences } from '../../storage/errors.ts';
import { code, page, table } from './markdown.ts';

const exits: Record<keyof typeof EXIT, string> = {
  ok: 'done; `start`: stopped by a signal',
  failure:
    'failed; `start`: see the last log line; also if its config, genesis document, key or sign-state is missing; `why`: a fault, or no answer',
  usage: 'a wrong argument, config, genesis document or key; nothing was done, and a supervisor should not try again',
  notProved: 'a file is not valid, or a change is refused',
  unreachable: 'no replica could be reached, or not in time',
  guilty: '`audit`: members are proved guilty; if chains fork, at least f+1',
  tooFew: '`audit`: these files cannot show whether chains fork, or name fewer than f+1 members for a fork',
  never:
    '`ledger`: these bytes are proved to be never applied, but another attempt may have paid; send again only with the same `--id` and `--first-attempt`',
  open: '`ledger`: the fate is unknown or pruned, or its proof could not be saved; send again only with the same `--id` and `--first-attempt`',
  blocksLost: '`restore`, `backup --check BACKUP`: all work is done, but the backup has lost blocks',
  interrupted: 'interrupted',
};

const histories: Record<HistoryError['code'], string> = {
  'recovery-unknown': "the node's epoch proofs rest on a recovery that its file `recoveries` does not list",
  'history-fork': 'the log differs from the history that ended its epoch; keep it for `synod audit forks`',
  'epoch-fork': 'old keys have signed two histories; take the epochs of a replica that you trust',
  'epoch-forged':
    "an epoch began with a change that the operators had not signed; keep the node's folder, and see SECURITY.md",
  'epoch-recovered':
    'in crash-fault mode, the member has seen a signed recovery of its epoch, and never votes there again; run `synod recover accept`',
  'rules-unknown': 'the network has switched to later rules; upgrade, and the data needs no repair',
};

const changes: Record<(ControlProblem | ControlFlaw)['refused'], string> = {
  'control-malformed': 'not a change',
  'control-not-alone': 'sent together with other transactions',
  'control-signature': 'a signature is not valid',
  'control-key': 'a new key is not allowed',
  'control-chain': 'of another network',
  'control-epoch': 'for another epoch; make the change again',
  'control-expired': 'past its last height',
  'control-signer-unknown': 'a signer is not an operator',
  'control-unauthorised':
    'too few operators have signed; under rules 6, also for a single-operator change beyond [the limits](../manual/change-members.md#changes-by-one-operator)',
  'control-too-soon':
    'under rules 5, one operator has signed a further single-operator change, before the epoch was one checkpoint interval old',
  'control-name-unknown': 'no such member',
  'control-name-taken': 'the name is in use',
  'control-key-taken': 'the key is in use',
  'control-member-count': 'too few or too many members',
  'control-too-many-leave': 'more than f leave at once',
  'control-parameter': 'a parameter is out of bounds',
  'control-policy': 'the policy needs more signatures than there are operators',
  'control-protocol-unknown': 'this version lacks the protocol',
  'control-rules': 'the rules do not rise, or the change of the rules is malformed',
  'control-rules-unconfirmed': 'a member has not stated that it knows the rules; upgrade it',
  'control-nothing': 'nothing changes',
  'control-join-missing': 'a new key has not signed; run `synod change member promote`',
  'control-join-unneeded': 'a key that is not new has signed to join',
  'control-join-far': 'a new member was too far behind',
  'control-recovery': 'the recovery may not end this epoch',
};

/** A star stands for the rest of a code. */
const unproved = [
  [['inclusion-unproven'], "its signers' keys are no longer in force; use `verify --renew`, or export again"],
  [['certificate-epoch', 'evidence-epoch'], 'of an unknown epoch; give `--epochs`'],
  [['recovery-unknown'], 'ask the operators for the hash of their recovery, and give it with `--recovery`'],
  [['recovery-missing'], "only a recovery's hash is known; run `synod recover accept FILE`, or give `--epochs`"],
  [['chain-mismatch', 'chain-file-other-chain', 'epochs-file-other-chain'], 'of another network'],
  [['claim-false'], "a field of a node's answer differs from the proof in that answer"],
  [['claim-unchecked'], 'an answer with a claim that nothing proves; `verify --extract` saves only its proof'],
  [['proof-malformed'], 'no kind, or a field that is unknown or not proved'],
  [['transaction-other'], 'not about the transaction that you expect'],
  [['audit-file-unknown'], 'neither a chain file nor an evidence file'],
  [['receipt-*', 'certificate-*', 'chain-*', 'evidence-*', 'checkpoint-*', 'note-*', 'epoch-*'], 'a proof fails'],
  [['signature-*', 'sender-*', 'bundle-*', 'view-change-*', 'new-view-*'], 'a signed message fails'],
  [['frame-*', 'payload-*', 'field-*', 'block-*', 'kind-*', 'witness-file-*', 'epochs-*'], 'malformed'],
] as const;

type Matching<Pattern> = Pattern extends `${infer Start}*` ? `${Start}${string}` : Pattern;
null as unknown as VerifyCode satisfies Matching<(typeof unproved)[number][0][number]> | HistoryError['code'];

const codesOf = <Code extends string>(sentences: Record<Code, unknown>) => Object.keys(sentences) as Code[];

/** Returns the row for an error, as the command line prints it. */
function printed(error: Error & { readonly code: string }): string[] {
  const { text, exit } = explainError(error);
  const words = text.replace('synod: ', '').replace(/ \[[a-z-]+\]\n/, '.');
  return [code(error.code), String(exit), words.replace(/\s+/g, ' ').trim()];
}

const described = (sentences: Record<string, string>) =>
  table(
    ['code', 'meaning'],
    Object.entries(sentences).map(([name, words]) => [code(name), words]),
  );

const numbered = (entries: Record<string, readonly [number, string]>) =>
  Object.entries(entries).map(([name, [number, words]]) => [code(name), String(number), words]);

export const errorsPage = (): string =>
  page('Error codes', 'the tables that `test/references/errors.ts` imports', [
    'Codes never change their meaning; messages may.',
    '## Exit codes',
    table(
      ['exit', 'meaning'],
      codesOf(exits).map((name) => [String(EXIT[name]), exits[name]]),
    ),
    '## Commands',
    'A command prints `synod: SENTENCE [CODE]`, and then the remedy.\nAny other error of the system than `file-unusable` has its own code, such as `enoent`, and a command also passes on those of the [SDK](#sdk).',
    table(
      ['code', 'exit', 'meaning'],
      [
        ...numbered(commandErrors),
        ...codesOf(histories).map((name) => [
          code(name),
          String(explainError(new HistoryError(name, '', '')).exit),
          histories[name],
        ]),
        [code('internal'), String(explainError(null).exit), 'a bug; please report it with the lines below it'],
      ],
    ),
    '## Keys and storage',
    table(
      ['code', 'exit', 'meaning'],
      [
        ...codesOf(keySentences).map((name) => new KeyError(name)),
        ...codesOf(guardSentences).map((name) => new GuardError(name)),
        ...codesOf(storageSentences).map((name) => new StorageError(name)),
      ].map(printed),
    ),
    '## Refused changes',
    `The exit code is ${EXIT.notProved}.`,
    described(changes),
    '## Files that prove nothing',
    `The exit code is ${EXIT.notProved}: do not believe the file.`,
    table(
      ['code', 'meaning'],
      unproved.map(([codes, words]) => [codes.map(code).join(', '), words]),
    ),
    '## HTTP',
    table(['code', 'status', 'meaning'], numbered(problems)),
    '## SDK',
    'A `ClientError` has a `code`, an [`action`](sdk.md#errors-and-options) that says what to do, and `details` with plain values.',
    table(
      ['code', 'action', 'meaning'],
      Object.entries(clientErrors).flatMap(([action, sentences]) =>
        Object.entries(sentences).map(([name, words]) => [code(name), code(action), words]),
      ),
    ),
  ]);
