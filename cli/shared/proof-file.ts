// The kinds of proof that commands save, and who may read such a file. output-files.ts writes the files.

import { z } from 'zod';
import { savedAnswerSchema } from '../../client/app-forms.ts';
import { isChainFile } from '../../client/proofs/chain-file.ts';
import { isEvidenceFile } from '../../client/proofs/evidence-file.ts';
import { hasEverHadIssuers } from '../../daemon/access/access.ts';
import { JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { readMagicBytes, tryReadJsonFile } from './input-files.ts';
import { type OutputKind, PRIVATE, PUBLIC } from './output-files.ts';

const proofKinds = z.union([
  z.object({ kind: z.enum(['receipt', 'submission', 'block']) }),
  z.custom((json) => savedAnswerSchema.safeParse(json).success),
]);

export const JSON_PROOF: OutputKind = {
  name: 'a proof',
  matches: (path) => tryReadJsonFile(path, proofKinds, JSON_CHARS_MAX) !== undefined,
};
export const CHAIN_FILE: OutputKind = { name: 'a chain file', matches: (path) => isChainFile(readMagicBytes(path)) };
export const EVIDENCE_FILE: OutputKind = {
  name: 'an evidence file',
  matches: (path) => isEvidenceFile(readMagicBytes(path)),
};

/** Returns the mode of a file with this chain's data. */
export const chainDataMode = (epochs: EpochChain): typeof PRIVATE | typeof PUBLIC =>
  hasEverHadIssuers(epochs) ? PRIVATE : PUBLIC;
