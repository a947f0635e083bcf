// The error of a proof that fails, with what is wrong and what its holder should do. Every tool shows these sentences.
//
// A refusal blames the genesis document only if another document could change the verdict. A file that names the right
// chain and still fails was changed or damaged.

import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { ClientError } from '../errors.ts';

/** The chain id is the hash of the genesis document, so an editor that saves the document can change the id. */
export const SAME_GENESIS_BYTES =
  'All nodes need the same bytes: new line ends or a byte order mark make another chain.';
export const CHECK_GENESIS = `Is this the genesis document of the right network, byte for byte? ${SAME_GENESIS_BYTES}`;

/** Returns the words for a file that was given as the genesis document and is something else. Null if it may be one. */
export function describeNonGenesis(text: string): string | null {
  if (/"synod"\s*:/.test(text)) return null;
  return `is not a genesis document${/"kind"\s*:/.test(text) ? ': it looks like a proof' : ''}`;
}

/** An error quotes this much of a field's name. */
const FIELD_CHARS_MAX = 80;

const CHANGED = 'Do not trust the file: it was changed or damaged. Get it again, as a node or synod wrote it.';
const ONLY_THE_PROOF = 'To verify and save only the proof, run `synod verify FILE --extract NEW-FILE`.';
const GIVE_EPOCHS = 'give `synod verify` the answer of GET /v1/epochs with --epochs';
const RENEW = "Renew it: `synod verify FILE --renew --network DIR`, or the SDK's `renewProof`.";
const OUTDATED = 'the network has changed since, and its signatures no longer count';

/** Each row has the reasons, what is wrong, and the remedy if that is not `CHANGED`. The first matching row counts. */
const EXPLANATIONS: readonly (readonly [reasons: RegExp, problem: string, remedy?: string])[] = [
  [/^claim-false$/, 'the answer differs from its proof', `Do not trust the answer. ${ONLY_THE_PROOF}`],
  [/^claim-unchecked$/, 'the file claims more than it proves', `Do not trust those claims. ${ONLY_THE_PROOF}`],
  [
    /^proof-malformed$/,
    'the file is not a well-formed proof',
    "Give a proof, or a node's answer with a proof, as the node or synod wrote it.",
  ],
  [
    /^transaction-other$/,
    'the file is not about this transaction',
    'Ask for the proof of the transaction that you expect.',
  ],
  [
    /^chain-mismatch$|-other-chain$|^checkpoint-origin$/,
    'the file and the genesis document do not belong together',
    CHECK_GENESIS,
  ],
  [
    /^(certificate|evidence)-epoch$/,
    'the file names an epoch that it does not prove',
    `If that epoch exists, ${GIVE_EPOCHS}.`,
  ],
  [
    /^state-uncertified$/,
    'the signatures of a quorum do not certify this state',
    `Do not trust the file: it was changed, or is of another chain. If it lacks its epoch proofs, ${GIVE_EPOCHS}.`,
  ],
  [
    /^certificate-span$|^epoch-fork$/,
    'the file was signed with keys of an epoch that has ended, and is not in the history that ended it',
    'Do not trust the file.',
  ],
  [
    /^rules-unknown$/,
    'the chain has switched to rules that this version does not know',
    'Verify with a later version.',
  ],
  [
    /^recovery-unknown$/,
    'a quorum of this network had lost its memory, and its operators have recovered it',
    'Ask the operators for the hash of the recovery, and give it to `synod verify` with --recovery.',
  ],
  [
    /^recovery-missing$/,
    'a recovery that you have accepted may have dropped this, and its hash alone cannot tell',
    `Ask the operators for the signed file of each recovery, and run \`synod recover accept FILE\` with the same --network. Or ${GIVE_EPOCHS}, from a recovered node.`,
  ],
  [/^inclusion-unproven$/, OUTDATED, `${RENEW} A chain file must be exported again.`],
  [/^proof-outdated$/, OUTDATED, RENEW],
  [/^checkpoint-epoch$/, "its signers' keys are no longer in force", 'Fetch a later checkpoint.'],
  [/^receipt-range$/, 'the block does not hold this "transaction" at this "index", by the hashes in "proof"'],
  [/^receipt-trust$/, 'the receipt misstates the trust that its chain needs'],
  [/^block-body-mismatch$/, "the transactions are not those that the block's header names"],
  [/^certificate-position$/, 'the members have signed another block than the one in the file'],
  [/^chain-broken$/, 'a block does not follow from the block before it'],
  [/-below-quorum$|^chain-uncertified$/, 'too few members have signed'],
  [/signature|-unknown$/, 'a signature is not valid for its signer and for what the file says'],
  [/^certificate-/, "the list of the members' signatures is not valid"],
  [/-unproven$/, 'the file shows another result than the members have signed'],
  [
    /^evidence-none$/,
    'the file holds signed statements, but no evidence against anybody',
    'To compare those statements with other files, give them all to `synod audit forks`.',
  ],
  [/^evidence-/, 'the messages in the file prove no offence'],
  [/-malformed$/, 'a part of the file is malformed'],
];

/** Returns the words for a field of a file, with escapes for hidden characters. */
export const quoteField = (path: readonly PropertyKey[]): string =>
  `the field ${jsonForDisplay(path.join('.').slice(0, FIELD_CHARS_MAX))}`;

/** Throws the error, or a refusal if it is a stack overflow, which deeply nested JSON causes. */
export function rethrowOverflowAsMalformed(error: unknown): never {
  const isOverflow = error instanceof Error && /^Maximum call stack|^too much recursion/.test(error.message);
  throw isOverflow ? invalidProofError('proof-malformed', 'it is nested too deeply') : error;
}

/**
 * Returns the error `proof-invalid`.
 * @param reason a stable code
 * @param at the name of the field that failed, or words for the part of the file that failed
 */
export function invalidProofError(reason: string, at = ''): ClientError {
  const row = EXPLANATIONS.find(([reasons]) => reasons.test(reason));
  const [, words = 'a part of the file breaks the rules of the chain', remedy = CHANGED] = row ?? [];

  const addsNothing = at === '' || words.includes(`"${at}"`);
  const place = at.includes(' ') ? `: ${at}` : `, at "${at}"`;
  return new ClientError('proof-invalid', { reason, at, problem: addsNothing ? words : words + place, remedy });
}
