// The proofs of a whole request, with their shared parts once: the field `sharedProof` of an answer to `proofs=shared`.
//
// A usual receipt or proof of an outcome is a complete file, so it repeats a quorum's signatures and all epoch proofs.
// After 50 epochs, those are 99 % of the file. The shared form is only for transport: its receiver cuts the usual files
// from it, so that no verifier needs to know a new kind of proof.
//
// Each receipt keeps its own Merkle path. One range proof would be shorter, but this way a program in any language gets
// a receipt by merging two objects. Outcomes come as pages (ledger/outcome-page.ts), which a client verifies once.

import { RECEIPT_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { sharedProofSchema } from '../app-forms.ts';
import { parsePage } from '../ledger/outcome-page.ts';
import { invalidProofError } from './not-proved.ts';

const JOINED_CHARS_MAX = 2 * RECEIPT_CHARS_MAX;

/**
 * Returns the usual files from the field `sharedProof` of an answer of the HTTP API, as JSON texts in the order of the
 * request. Verifies nothing: give a file to {@link verifyProof}.
 *
 * @throws {@link ClientError} `proof-invalid` if the value does not have the form of that field.
 */
export function splitSharedProof(sharedProof: unknown): { readonly receipts: string[]; readonly outcomes: string[] } {
  return cutSharedProof(sharedProof, JSON.stringify);
}

/** Returns the text of the `submission` that has all files of a shared proof. @throws ClientError */
export function joinSharedProof(sharedProof: unknown): string {
  // Each file repeats the shared parts, so a small answer could fill the memory. [WIRE-54] One file always fits.
  let chars = 0;
  const { receipts, outcomes } = cutSharedProof(sharedProof, (file) => {
    if (chars > JOINED_CHARS_MAX)
      throw invalidProofError(
        'proof-malformed',
        'the field "sharedProof" holds too much for one file; ask for fewer receipts',
      );
    const text = JSON.stringify(file);
    chars += text.length;
    return text;
  });
  return `{"kind":"submission","receipts":[${receipts}],"outcomes":[${outcomes}]}`;
}

function cutSharedProof(sharedProof: unknown, toText: (file: object) => string) {
  const { data: shared } = sharedProofSchema.safeParse(sharedProof);
  if (shared === undefined) throw invalidProofError('proof-malformed', 'the field "sharedProof"');

  const receipts = shared.receipts.map((own) => toText({ ...shared.receiptBase, ...own }));

  const epochs = [...(shared.receiptBase?.epochs ?? []), ...shared.epochs];
  const outcomes = shared.outcomePages.map(parsePage).flatMap((page) => {
    if (page === null) throw invalidProofError('proof-malformed', 'the field "outcomePages"');
    return page.outcomes.map((_, offset) => toText(page.proofFileAt(offset, epochs)));
  });
  return { receipts, outcomes };
}
