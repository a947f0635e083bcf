// The GET routes for evidence: the list, and each piece as a file for `synod verify`.

import { offenceInWords } from '../../inspect/proofs/offences.ts';
import type { EvidenceSource } from '../replica/evidence-book.ts';
import { type Exchange, json, type Reply } from './exchange.ts';
import { type Problem, plainProblem } from './problem.ts';

/** For a node that stores no evidence. */
export const noEvidence: EvidenceSource = { pieces: [], newViews: [], read: async () => null };

export function evidenceList({ pieces, newViews }: EvidenceSource): Reply {
  return json(200, {
    evidence: pieces.map(({ id, culprit, name, conflict, bytes, keptAt }) => ({
      id,
      culprit: { replica: culprit, name },
      ...conflict,
      words: offenceInWords(conflict),
      bytes,
      keptAt,
    })),
    newViews: newViews.map(({ id, view, bytes }) => ({ id, view, bytes })),
  });
}

export async function evidenceFile(source: EvidenceSource, { path }: Exchange): Promise<Reply | Problem> {
  const body = await source.read(path.get('id') ?? '');
  if (body === null) return plainProblem('evidence-not-found', { field: 'id' });
  return { status: 200, contentType: 'application/octet-stream', body };
}
