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

const FILES_CHARS_MAX = 2 * RECEIPT_CHARS_MAX;

/**
 * Returns the usual files from the field `sharedProof` of an answer of the HTTP API, as JSON texts in the order of the
 * request. Verifies nothing: give a file to {@link verifyProof}.
 *
 * @throws {@link ClientError} `proof-invalid` if the value does not have the form of that field, or if its files would
 *   have more than 128 MiB together.
 */
export function splitSharedProof(sharedProof: unknown): { readonly receipts: string[]; readonly outcomes: string[] } {
  const { data: shared } = sharedProofSchema.safeParse(sharedProof);
  if (shared === undefined) throw invalidProofError('proof-malformed', 'the field "sharedProof"');

  // Each file repeats the shared parts, so a small answer could fill the memory. [WIRE-54] One file always fits.
  let chars = 0;
  const toText = (file: object): string => {
    if (chars > FILES_CHARS_MAX)
      throw invalidProofError(
        'proof-malformed',
        'the field "sharedProof" holds too much for one file or list; ask for fewer receipts',
      );
    const text = JSON.stringify(file);
    chars += text.length;
    return text;
  };

  const receipts = shared.receipts.map((own) => toText({ ...shared.receiptBase, ...own }));

  const epochs = [...(shared.receiptBase?.epochs ?? []), ...shared.epochs];
  const outcomes = shared.outcomePages.flatMap((answer) => {
    const page = parsePage(answer);
    if (page === null) throw invalidProofError('proof-malformed', 'the field "outcomePages"');
    return page.outcomes.map((_, offset) => toText(page.proofFileAt(offset, epochs)));
  });
  return { receipts, outcomes };
}

/** Returns the text of the `submission` that has all files of a shared proof. @throws ClientError */
export function joinSharedProof(sharedProof: unknown): string {
  const { receipts, outcomes } = splitSharedProof(sharedProof);
  return `{"kind":"submission","receipts":[${receipts}],"outcomes":[${outcomes}]}`;
}
