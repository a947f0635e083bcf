// Parses the untrusted body of POST /v1/transactions: one raw transaction, or JSON with a list in hex or base64.
//
// A `Submission` that this file returns fits into one bundle under the given parameters. JSON.parse cannot be
// interrupted, and is slow on hostile input. So a cheap scan first refuses a body with more commas or brackets than a
// valid one can have.

import { decodeBase64 } from '../../crypto/base64.ts';
import { type Bytes, decodeHex } from '../../crypto/bytes.ts';
import { InexactJson, parseExact } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import type { Parameters } from '../../protocol/chain/genesis.ts';
import { httpProblem, type Problem, standardProblem } from './problem.ts';

/** Upper bounds of the encoding overhead, per bundle and per transaction (docs/reference/wire.md, "Bundles"). */
export const bundleOverheadBytes = 128;
export const transactionOverheadBytes = 5;
/** More than a valid body has, so that a small mistake gets a precise error. */
const bracketsMax = 64;
const fieldsMax = 16;
const COMMA = 0x2c;
const OPENING_BRACKET = 0x5b;
const OPENING_BRACE = 0x7b;

export interface Submission {
  readonly transactions: readonly Bytes[];
  /** An upper bound of their size in a bundle. */
  readonly bundleBytes: number;
}

export function parseSubmission(
  body: Bytes,
  contentType: string | undefined,
  parameters: Parameters,
): Submission | Problem {
  const [type = '', ...options] = (contentType ?? '').toLowerCase().split(';');
  switch (type.trim()) {
    case 'application/octet-stream':
      return checkSizeLimits([body], parameters, '');
    case 'application/json':
      if (options.some((option) => !/^\s*charset=("?)utf-8\1\s*$/.test(option)))
        return httpProblem('content-type-unsupported', 'JSON must be UTF-8', { field: 'content-type' });
      return parseJsonSubmission(body, parameters);
    default:
      // A web page cannot send either type to another site without a CORS preflight, so it cannot submit here.
      return standardProblem('content-type-unsupported', { field: 'content-type' });
  }
}

/**
 * Returns a problem if the body is too complex to parse, or null. JSON.parse takes 100 ms for half a megabyte of
 * fields, and 35 ms for as much nesting.
 * A valid body has one comma per transaction and two opening brackets, and neither in its strings.
 */
function checkJsonComplexity(body: Bytes, { bundleTransactionsMax }: Parameters): Problem | null {
  const brackets = countByte(body, OPENING_BRACKET, bracketsMax) + countByte(body, OPENING_BRACE, bracketsMax);
  if (brackets > bracketsMax) return httpProblem('body-invalid', 'the body has too many lists or objects');

  const commasMax = bundleTransactionsMax + fieldsMax;
  if (countByte(body, COMMA, commasMax) <= commasMax) return null;
  return httpProblem('transactions-too-many', `at most ${bundleTransactionsMax} at once`, { field: 'transactions' });
}

/** Returns how often a byte occurs, but stops counting above `max`. */
function countByte(body: Bytes, byte: number, max: number): number {
  const buffer = Buffer.from(body.buffer, body.byteOffset, body.length);
  let count = 0;
  for (let at = buffer.indexOf(byte); at >= 0 && count <= max; at = buffer.indexOf(byte, at + 1)) count += 1;
  return count;
}

function parseJsonSubmission(body: Bytes, parameters: Parameters): Submission | Problem {
  const refused = checkJsonComplexity(body, parameters);
  if (refused !== null) return refused;

  const text = decodeUtf8(body);
  if (text === undefined) return httpProblem('body-not-json', 'the body is not UTF-8');
  let json: unknown;
  try {
    json = parseExact(text);
  } catch (error) {
    return error instanceof InexactJson ? httpProblem('body-invalid', error.message) : httpProblem('body-not-json');
  }
  if (typeof json !== 'object' || json === null || Array.isArray(json))
    return httpProblem('body-invalid', 'the body is not a JSON object');

  const fields = new Map<string, unknown>(Object.entries(json));
  for (const name of fields.keys())
    if (name !== 'transactions' && name !== 'encoding')
      return httpProblem('body-invalid', 'only transactions and encoding are known here', { field: name.slice(0, 64) });

  const encoding = fields.get('encoding');
  if (encoding !== 'hex' && encoding !== 'base64')
    return httpProblem('body-invalid', 'must be "hex" or "base64"', { field: 'encoding' });

  const list = fields.get('transactions');
  if (!Array.isArray(list)) return httpProblem('body-invalid', 'must be a list of strings', { field: 'transactions' });
  if (list.length > parameters.bundleTransactionsMax)
    return httpProblem('transactions-too-many', `at most ${parameters.bundleTransactionsMax} at once`, {
      field: 'transactions',
    });

  const decode = encoding === 'hex' ? decodeHex : decodeBase64;
  const allocate = sharedAllocator(list, encoding === 'hex' ? 1 / 2 : 3 / 4);
  const transactions: Bytes[] = [];
  for (const [index, item] of list.entries()) {
    const bytes = typeof item === 'string' ? decode(item, allocate) : undefined;
    if (bytes === undefined)
      return httpProblem('body-invalid', `is not ${encoding}`, { field: `transactions.${index}` });
    transactions.push(bytes);
  }
  return checkSizeLimits(transactions, parameters, 'transactions');
}

/**
 * Returns an allocator with one buffer for all these texts. A buffer for each would keep the garbage collector busy.
 */
function sharedAllocator(texts: readonly unknown[], bytesPerChar: number): (length: number) => Bytes {
  const chars = texts.reduce((sum: number, text) => sum + (typeof text === 'string' ? text.length : 0), 0);
  const memory = new Uint8Array(Math.ceil(chars * bytesPerChar));
  let used = 0;
  return (length) => {
    used += length;
    return memory.subarray(used - length, used);
  };
}

function checkSizeLimits(transactions: readonly Bytes[], parameters: Parameters, field: string): Submission | Problem {
  if (transactions.length === 0) return httpProblem('body-invalid', 'at least one transaction', { field });

  let bundleBytes = bundleOverheadBytes;
  for (const [index, { length }] of transactions.entries()) {
    const at = field === '' ? {} : { field: `${field}.${index}` };
    if (length === 0)
      return httpProblem(field === '' ? 'body-empty' : 'transaction-empty', 'a transaction has at least one byte', at);
    if (length > parameters.transactionBytesMax)
      return httpProblem(
        'transaction-too-large',
        `a transaction has at most ${parameters.transactionBytesMax} bytes`,
        at,
      );
    bundleBytes += length + transactionOverheadBytes;
  }

  if (bundleBytes > parameters.bundleBytesMax)
    return httpProblem(
      'bundle-too-large',
      `together at most ${parameters.bundleBytesMax} bytes`,
      field === '' ? {} : { field },
    );
  return { transactions, bundleBytes };
}
