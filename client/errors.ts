// The SDK's errors. There is one class, `ClientError`. Its stable `code` says what happened, and its `action` says what
// the caller must do. Each code belongs to exactly one action, by its position in the table below.
// Each code also has a sentence for people. For a submission, the sentence says whether the transaction may still be
// ordered. docs/reference/errors.md is generated from this table.
//
// A caller must decide what to do next, so causes with different remedies never share a code.

import { hideUrlPasswords } from '../crypto/url-passwords.ts';

export const clientErrors = {
  retry: {
    'node-unreachable': 'no node answers at this address; try again, or use another node',
    'node-unavailable': 'the node says that it cannot answer now; try again, or use another node',
    'no-quorum': 'the node says that too few members answer it; try again, or use another node',
    'connect-timeout': 'not enough replicas could be reached in time; `details.replicas` says why for each',
    'client-queue-full': 'too many transactions wait in this client, and nothing was sent; await drained()',
    'no-outcome':
      'no node has proved an outcome, and `details.because` has only their claims; the transaction may have one later, so ask `ledger.fate`, and sign it again only with the same `id` and `firstAttemptAt`',
    'first-attempt-ahead':
      "`firstAttemptAt` is over half an hour ahead of the chain's time, and this call has sent nothing; if your clock is right, use another node; if it is ahead, store `details.chainTime` as the order's first attempt",
    expired: 'the bundle was not ordered by its last valid height; it can never be ordered, so submit again',
    'session-ended':
      'an earlier bundle of the same session was refused permanently, so this one can never be ordered; submit again',
  },
  'fix-credential': {
    'token-missing': 'the node needs a token; ask its operator for one, and give it as `token`',
    'token-unknown': 'the node does not know this token; ask its operator for a new one',
    'role-missing': 'the token lacks the role for this call; ask the operator for a token with `read` and `submit`',
    'key-invalid':
      'give a seed of 32 bytes or the content of a key file; an encrypted file needs Node and its passphrase',
    'no-key': 'this client was made without a key, so it can read but not submit',
    'read-refused':
      'reading is closed to this key; use a key with a grant, or ask the operators to add the key to `clients` in their config files; a source may need its `publicKey`',
    'not-granted':
      "the chain is permissioned, and this client key has no grant, or one that has ended by the chain's time, which can be ahead of the clocks; ask an issuer to run `synod grant add`",
  },
  'fix-config': {
    'genesis-invalid': 'the genesis document is not valid',
    'genesis-older': 'the genesis document names earlier rules, or none; use the release that founded the network',
    'genesis-mismatch':
      "the node serves another chain than that of your genesis document; check the address, and use the operators' file byte for byte, because reformatting changes the chain id; never take the document from a node that you do not trust",
    'not-a-node':
      'the server at this address does not answer as a synod node; check the scheme, the port, the path and `ca`',
    'token-needs-tls':
      'the token was not sent, because anybody on the path could read it; use `https://`, or give `allowHttp: true` if the network is encrypted or trusted',
    'app-absent': 'the node runs no application; use a node that does',
    'origin-refused':
      "the node refuses pages of this site; ask its operator to add the page's host name to `http.names`",
    'host-unknown': 'the node does not answer under this host name; ask its operator to add the name to `http.names`',
    'role-not-served': 'the node does not serve this call at this port; ask its operator for the right address',
    'unknown-replica': 'a given replica is not a member of any known epoch',
    'too-few-replicas': 'fewer than f+1 replicas were given, so a single faulty one could deceive this client',
    'rules-unknown':
      'the network has switched to rules that this version does not know; install a later version; pending submissions may still be ordered',
    'recovery-unknown':
      'operators have recovered this network after a loss of state; ask them for the hash of the recovery, and give it as one of `recoveries`',
    'evm-missing': 'proofs of the EVM need two more packages; run `npm install @ethereumjs/mpt @ethereumjs/rlp`',
    'sqlite-missing': 'this Node has no SQLite; run `npm install libsql`, or use Node 22.13 or later',
    'state-damaged': 'the stored state is not what was written; a running node builds it again',
    'state-format':
      'another release wrote this state; run that release, or use `synod app set-aside` to build the state again',
    'outbox-storage': 'the outbox file cannot be used; fix the cause and open it again, but do not delete it',
  },
  'fix-call': {
    'first-attempt-missing':
      "this ledger forgets ids, or has forgotten some, so a late retry could pay twice, and this call has sent nothing; store the time before the order's first attempt, and give it to every attempt as `firstAttemptAt`",
    'option-invalid': 'an option is out of its range',
    'option-unknown': 'there is no such option; use one of the known names',
    'position-invalid': 'give `start`, or a position exactly as it was delivered',
    'query-refused':
      'the node says that the application refuses the question, for the reason in `details.because`; check the path and the data',
    'submit-refused':
      'the node says that it refuses the transaction; a faulty node may order it anyway, and submitting the same bytes again is safe',
    'transaction-invalid':
      "the bytes are not a transaction that a user has signed for this chain, and nothing was sent; check the genesis document, or give the ledger's own `read`",
    'state-misused': 'the application has called its State in a wrong way',
    'value-invalid': 'a ledger may store and report only plain JSON; check the value before that',
    'limit-passed': 'the ledger has passed a limit of LEDGER_LIMITS; check sizes first, and scan a long range in parts',
    'transaction-empty': 'a transaction has at least one byte',
    'transaction-too-large': 'the transaction is larger than transactionBytesMax; nothing was sent',
    'bundle-empty': 'a bundle has at least one transaction',
    'bundle-too-large': 'the bundle is larger than bundleBytesMax or bundleTransactionsMax; nothing was sent',
    'bundle-invalid': 'the replicas refuse the bundle as malformed or wrongly signed; check the genesis document',
    'control-refused':
      'a transaction that begins with synod-v1:control must be a valid change of the current epoch, and this one is not; nothing was sent',
    'sequence-passed':
      'another bundle has used this sequence number, so this one cannot be ordered while the replicas remember the session; use each session once',
    'app-refused':
      'the application refuses a transaction of this bundle, or of an earlier one in flight; correct that transaction; a faulty replica may still order these bundles',
    'grant-refused':
      'the grant transaction is invalid or outdated, or its issuer has a full list; sign a new one, with a --serial above the one in `synod grant list`, and after a recovery with --epochs',
    'outbox-id-reused': 'the id belongs to other bytes or to another chain; use a new id',
    closed: 'the client was closed; a transaction in flight may still be ordered',
  },
  'use-archive': {
    pruned:
      'no reachable node has the next block or outcome any more; ask one that keeps more, or begin at the oldest one, which `details` names',
    'outcome-unknown': 'the replicas no longer keep the blocks that could contain the bundle; look into an archive',
    'repeat-unsafe':
      "the order may be paid already, and the ledger no longer protects its id, so this call has sent nothing; do not send it again, but look for the id in `ledger.outcomes` of a node that keeps the history since the order's first attempt",
  },
  distrust: {
    'state-uncertified':
      'the answer is not signed by a quorum of the latest known epoch; do not believe it, and ask another node',
    'state-not-fresh':
      'the node has not proved that its answer is newer than the question; do not believe it, and ask another node',
    'value-unproven': 'the proof does not show this value for this key; check the key, or ask another replica',
    'list-unproven': 'the proof does not show the first entries of this range; check the range, or ask another node',
    'outcome-unproven': 'the proof does not show this outcome; check the transaction, or ask another node',
    'proof-outdated':
      'the signatures no longer count, because keys have changed or the block was repaired or dropped; renew the proof with `renewProof` or `synod verify --renew`',
    'proof-changed':
      'the network now proves another answer than the old file, which was not renewed; ask the question again',
    'proof-invalid': 'the file proves nothing in this chain',
    'receipt-invalid': 'the receipt proves nothing in this chain; check the file and the genesis',
    'epoch-fork':
      'replicas prove two histories with keys of an epoch that has ended; give the epochs of a replica that you trust',
    'recovery-missing':
      'the node or proof does not show a recovery that you have named, so it may be of the history which that recovery has ended; use a recovered node or its `epochs`, and check the hash; if the operators have replaced or abandoned that recovery, remove its hash',
    'position-foreign':
      'the position is of another chain, or a recovery has dropped its block; check the genesis document, or build the state again from `start`',
    'history-fork':
      'a block that was verified earlier is not in the certified chain: it is from another network, or somebody has signed two histories',
  },
};

/**
 * The caller's next step after an error. Only after `retry` can the same call succeed without a change.
 *
 * - `retry`: try again later, or at another node.
 * - `fix-credential`: get a token, a key or a grant.
 * - `fix-config`: correct the address, the genesis document or the installation, or have the node's config changed.
 * - `fix-call`: correct the arguments or the program.
 * - `use-archive`: ask a node that keeps more history.
 * - `distrust`: the node or the file has failed a check, so use another source.
 */
export type ErrorAction = keyof typeof clientErrors;

const ACTIONS = Object.keys(clientErrors) as ErrorAction[];

/** Codes never change their meaning; new ones may be added. */
export type ClientErrorCode = { [Action in ErrorAction]: keyof (typeof clientErrors)[Action] }[ErrorAction];

/** Plain values only, so that an error can be logged as JSON. No URL in them has its password. */
export type ErrorDetails = Readonly<Record<string, string | number | readonly string[]>>;

function withoutPasswords(detail: ErrorDetails[string]): ErrorDetails[string] {
  if (typeof detail === 'string') return hideUrlPasswords(detail);
  return Array.isArray(detail) ? detail.map(hideUrlPasswords) : detail;
}

/**
 * The error of this SDK. `action` says what to do, and `code` says why; docs/reference/errors.md explains each code.
 *
 * @example
 * ```ts
 * import { type Client, ClientError } from 'synod-client';
 *
 * declare const client: Client; // from `connect`, with a key
 *
 * const transaction = new TextEncoder().encode('pay bob 5');
 * try {
 *   await client.submit(transaction);
 * } catch (error) {
 *   if (!(error instanceof ClientError) || error.code !== 'expired') throw error;
 *   await client.submit(transaction); // safe, because the first bundle can never be ordered
 * }
 * ```
 */
export class ClientError extends Error {
  override readonly name = 'ClientError';
  readonly code: ClientErrorCode;
  readonly action: ErrorAction;
  readonly details: ErrorDetails;

  constructor(code: ClientErrorCode, given: ErrorDetails = {}) {
    const details = Object.fromEntries(Object.entries(given).map(([key, value]) => [key, withoutPasswords(value)]));
    const facts = Object.entries(details).map(([key, value]) => `${key}: ${String(value)}`);
    const action = ACTIONS.find((each) => code in clientErrors[each])!; // the type of `code` comes from this table
    const sentences: Readonly<Record<string, string>> = clientErrors[action];
    super(`${code}: ${sentences[code]}${facts.length === 0 ? '' : ` (${facts.join(', ')})`}`);
    this.code = code;
    this.action = action;
    this.details = details;
  }
}

/**
 * Throws ClientError 'option-unknown' if `given` has a name that `known` lacks. The compiler keeps `known` complete.
 */
export function refuseUnknownOptions<T extends object>(
  given: T | undefined,
  known: Record<keyof NoInfer<T>, unknown>,
): void {
  for (const option in given)
    if (!Object.hasOwn(known, option)) throw new ClientError('option-unknown', { option, known: Object.keys(known) });
}
