// Converts between a stable checkpoint and a signed note, the text format of transparency logs
// (c2sp.org/tlog-checkpoint; docs/reference/wire.md, "Checkpoint notes"). crypto/note.ts has the syntax.
//
// A checkpoint vote signs the text of the note itself. So a quorum of votes already is a signed note, which the
// verifiers of transparency logs can read, and no replica has to sign a second time.
//
// The text names the chain, the height and the log root, then the epoch, the block, the members and the state digest.
// Parsing accepts only the canonical text, so a checkpoint has one text and a text has one meaning.

import { ascii, equalBytes, fromHex } from '../../crypto/bytes.ts';
import { formatNote, type NoteSignature, noteKeyId, parseCheckpointText, parseNote } from '../../crypto/note.ts';
import { assert } from '../base/assert.ts';
import type { SignatureOf } from '../base/certificate.ts';
import { asEpoch, asHash, asHeight, type Hash, type Member } from '../base/types.ts';
import type { CheckpointCertificate, CheckpointContent } from '../wire/replica-messages.ts';
import { checkpointOrigin, checkpointSigningText } from './checkpoint-text.ts';
import type { SignerSet } from './verify-certificate.ts';

/** Returns the name under which a member signs this chain's notes. */
export function noteKeyName(chainId: Hash, member: Member): string {
  return `${checkpointOrigin(chainId)}/${member.name}`;
}

/** The members whose lines count in a note. `EpochChain.signersOf` returns a value of this type. */
export type NoteSigners = Pick<SignerSet, 'crypto' | 'chainId' | 'epoch' | 'span' | 'members' | 'quorum'>;

/**
 * Returns a stable checkpoint as a signed note, with one line for each signer. Verify the certificate first.
 * @throws InvariantViolation if a signer is not one of `members`
 * @throws Error if the certificate is malformed, for example if it has no signature
 */
export function exportCheckpointNote(
  checkpoint: CheckpointCertificate,
  { crypto, chainId, members }: Pick<NoteSigners, 'crypto' | 'chainId' | 'members'>,
): string {
  const lines = checkpoint.signatures.map(({ replica, signature }): NoteSignature => {
    const member = members[replica];
    assert(member !== undefined, 'the certificate is of these members');
    const name = noteKeyName(chainId, member);
    return { name, keyId: noteKeyId(crypto.sha256, name, member.publicKey), signature };
  });
  return formatNote(checkpointSigningText(chainId, checkpoint), lines);
}

/** The codes with which `importCheckpointNote` refuses a note. */
export type NoteProblem =
  | 'note-malformed'
  | 'checkpoint-malformed'
  | 'checkpoint-origin'
  | 'checkpoint-epoch'
  | 'note-signature'
  | 'note-below-quorum';

/**
 * [WIRE-16] Returns the stable checkpoint that a note proves. Ignores lines from unknown keys, as the format requires.
 * Refuses the whole note if a line claims a member's key and does not verify.
 *
 * Never throws. A refusal has the code `note-malformed`, `checkpoint-malformed`, `checkpoint-origin`, `note-signature`,
 * `note-below-quorum` or `checkpoint-epoch`.
 */
export function importCheckpointNote(
  note: string,
  { crypto, chainId, epoch, span, members, quorum }: NoteSigners,
): CheckpointCertificate | { readonly refused: NoteProblem } {
  const parsed = parseNote(note);
  if ('refused' in parsed) return { refused: 'note-malformed' };
  const position = parseCheckpointPosition(parsed.text, chainId);
  if ('refused' in position) return position;

  const message = ascii(parsed.text);
  const signatures: SignatureOf[] = [];
  for (const member of members) {
    const name = noteKeyName(chainId, member);
    const keyId = noteKeyId(crypto.sha256, name, member.publicKey);
    const line = parsed.signatures.find((candidate) => candidate.name === name && equalBytes(candidate.keyId, keyId));
    if (line === undefined) continue;
    if (!crypto.verify(member.publicKey, message, line.signature)) return { refused: 'note-signature' };
    signatures.push({ replica: member.id, signature: line.signature });
  }

  if (signatures.length < quorum) return { refused: 'note-below-quorum' };
  // [EPO-30] As in verifyCheckpoint, refuse a checkpoint of another epoch or of an ended epoch.
  if (position.epoch !== epoch || position.height < span.start || span.end !== null)
    return { refused: 'checkpoint-epoch' };
  return { ...position, signatures };
}

/** Parses a checkpoint's text. Accepts only the canonical form. */
function parseCheckpointPosition(text: string, chainId: Hash): CheckpointContent | { readonly refused: NoteProblem } {
  const parsed = parseCheckpointText(text);
  if ('refused' in parsed) return { refused: 'checkpoint-malformed' };
  if (parsed.origin !== checkpointOrigin(chainId)) return { refused: 'checkpoint-origin' };

  const [epoch, block, members, state, ...more] = parsed.extensions;
  const number = /^epoch (0|[1-9][0-9]{0,15})$/.exec(epoch ?? '')?.[1];
  const hash = parseDigestLine(block, 'block');
  const memberSetHash = parseDigestLine(members, 'members');
  const stateDigest = parseDigestLine(state, 'state');

  if (number === undefined || !Number.isSafeInteger(Number(number)) || more.length > 0 || parsed.size < 1)
    return { refused: 'checkpoint-malformed' };
  if (hash === undefined || memberSetHash === undefined || stateDigest === undefined)
    return { refused: 'checkpoint-malformed' };

  return {
    epoch: asEpoch(Number(number)),
    height: asHeight(parsed.size),
    hash,
    logRoot: asHash(parsed.root),
    memberSetHash,
    stateDigest,
  };
}

function parseDigestLine(line: string | undefined, label: string): Hash | undefined {
  const hex = /^([a-z]+) ([0-9a-f]{64})$/.exec(line ?? '');
  const bytes = hex?.[1] === label ? fromHex(hex[2]!) : undefined;
  return bytes === undefined ? undefined : asHash(bytes);
}
