// Verifies a page of a list in a certified answer, or in a saved file.
// A quorum certifies the application hash (certified-state.ts), and list-page.ts leads from the page to that hash.
// The verifier names the range itself, and never takes it from the file. So a page of another range does not pass.

import type { Bytes } from '../../crypto/bytes.ts';
import { sortedJson } from '../../crypto/exact-json.ts';
import { answerForms } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { hexToBytes } from '../json.ts';
import { type CertifiedState, type KnownHistory, verifySavedAnswer } from './certified-state.ts';
import { findInvalidRangeOption, type ListPage, type ListRange, parseListRange, verifyListPage } from './list-page.ts';

export interface ProvenList<Value = unknown> extends ListPage<Value>, Omit<CertifiedState, 'unverified'> {}

/** The question fits into a URL and a message. Any two keys fit, whatever escapes JSON needs for them. */
const QUESTION_BYTES_MAX = 3_200;
const NOTHING = new Uint8Array(0);

function checkRange(range: ListRange): void {
  const flaw = findInvalidRangeOption(range);
  if (flaw !== null) throw new ClientError('option-invalid', flaw);
}

/** Returns the data of the query for a page. @throws ClientError `option-invalid` */
export function encodeListQuery(range: ListRange): Bytes {
  checkRange(range);
  const data = new TextEncoder().encode(JSON.stringify(range));
  if (data.length <= QUESTION_BYTES_MAX) return data;
  throw new ClientError('option-invalid', { option: 'range', need: `at most ${QUESTION_BYTES_MAX} bytes as JSON` });
}

/**
 * On success, the returned entries were the first of the range at the returned height, and none is missing [MAP-9].
 * The check needs no network. Unless `next` is null, the range has more entries.
 *
 * @throws {@link ClientError} `list-unproven` if the proof does not show the first entries of this range.
 * @throws {@link ClientError} `option-invalid` for a malformed range, or a code of {@link verifyState}.
 *
 * @example
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { LedgerClient, verifyListProof } from 'synod-client';
 *
 * const genesis = readFileSync('net/genesis.json');
 * const { proof } = await new LedgerClient({ genesis, url: 'http://127.0.0.1:8000' }).list({ prefix: 'lot/' });
 * const { entries, next } = verifyListProof(proof, genesis, { prefix: 'lot/' }); // needs no network
 * console.log(entries, next === null ? 'and no others' : 'and more');
 * ```
 */
export function verifyListProof<Value = unknown>(
  text: string,
  genesis: Uint8Array,
  range: ListRange,
  known: KnownHistory = {},
): ProvenList<Value> {
  checkRange(range);
  const { file, state } = verifySavedAnswer(answerForms.list, text, genesis, known);

  const named = parseListRange(hexToBytes(file.data));
  const page = named && extractProvenList(state, named);
  const { entries = page?.entries, next = page?.next } = file;
  if (page && sortedJson([entries, next]) === sortedJson([page.entries, page.next]))
    return extractProvenList(state, range);
  throw new ClientError('list-unproven', { because: 'the file shows other entries than it proves' });
}

/** Returns the page in a certified answer. @throws ClientError `list-unproven` */
export function extractProvenList<Value>(
  { unverified, ...facts }: CertifiedState,
  range: ListRange,
): ProvenList<Value> {
  const page = verifyListPage<Value>(facts.hash, range, unverified.value ?? NOTHING, unverified.proof ?? NOTHING);
  if (page === null) throw new ClientError('list-unproven', { range: JSON.stringify(range) });
  return { ...facts, ...page };
}
