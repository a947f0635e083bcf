// [EXACT-1] Reads JSON without changing it. Portable.
//
// `JSON.parse` changes two things silently. It rounds a number to the nearest double, so 1000000000000000065 becomes
// 1000000000000000100. And of two fields with one name it keeps the last, although a person reads the first. Then a
// signature or a proof covers one text, and the program acts on another. The functions here refuse such a text.
//
// Input from people must also mean the same in other languages. So `parsePortable` adds two limits of I-JSON
// (RFC 7493): no number beyond 2^53 - 1, and no unpaired surrogate.
//
// A ledger's members must all accept the same texts. So the scan has no recursion and no pattern that backtracks, and
// its time is linear in the text.

import { isWellFormed } from './utf8.ts';

const QUOTED_CHARS_MAX = 40;

/** JSON that cannot be read or written exactly. The message names the number or the field, and the remedy. */
export class InexactJson extends SyntaxError {
  readonly code = 'json-inexact';
}

/**
 * Parses JSON as `JSON.parse` does. Every result of `JSON.stringify` passes.
 *
 * @throws SyntaxError if the text is not JSON, repeats a name in one object, or has a number that would lose digits
 */
export const parseExact = (text: string): unknown => parseStrictly(text, false);

/**
 * Parses JSON that every language reads alike.
 *
 * @throws SyntaxError as `parseExact` does, and for a number beyond 2^53 - 1 or an unpaired surrogate
 */
export const parsePortable = (text: string): unknown => parseStrictly(text, true);

/**
 * Returns JSON from which `parsePortable` reads the same value. A field that is undefined counts as absent.
 *
 * @throws SyntaxError for a part that JSON would change or drop, such as NaN, a bigint, a Date or a Map, and for a part
 *   that `parsePortable` refuses
 */
export function stringifyPortable(value: unknown): string {
  const text = JSON.stringify(value, function (this: Record<string, unknown>, name) {
    // The second argument has passed through `toJSON` already.
    const part = this[name];
    if (isJson(part) || (part === undefined && !Array.isArray(this))) return part;
    throw inexactJsonError(name, 'is no plain JSON value; write it as a string');
  });
  parsePortable(text);
  return text;
}

const sortFieldsReplacer = (_: string, value: unknown) =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
    ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
    : value;

/** Returns JSON that is the same for equal values, whatever the order of their fields. */
export const sortedJson = (value: unknown): string => JSON.stringify(value, sortFieldsReplacer);

/** True for an array, and for an object of no class. */
export const isPlainObjectOrArray = (value: object): boolean =>
  Array.isArray(value) || (Object.getPrototypeOf(value) ?? Object.prototype) === Object.prototype;

const isJson = (part: unknown): boolean =>
  typeof part === 'object'
    ? part === null || isPlainObjectOrArray(part)
    : typeof part === 'string' || typeof part === 'boolean' || Number.isFinite(part);

function parseStrictly(text: string, isPortable: boolean): unknown {
  const value: unknown = JSON.parse(text);

  // The text is valid JSON now, so outside strings a colon follows a name, and a digit belongs to a number.
  const tokens = /["{}:]|\d[\d.eE+-]*/g;
  const objects: Set<string>[] = [];
  let string = '';

  for (let match = tokens.exec(text); match !== null; match = tokens.exec(text)) {
    const [token] = match;
    if (token === '{') objects.push(new Set());
    else if (token === '}') objects.pop();
    else if (token === '"') {
      tokens.lastIndex = endOfString(text, tokens.lastIndex);
      string = text.slice(match.index + 1, tokens.lastIndex - 1);
      if (string.includes('\\')) string = JSON.parse(`"${string}"`);
      if (isPortable && !isWellFormed(string))
        throw inexactJsonError(string, 'has an unpaired surrogate; write valid Unicode');
    } else if (token === ':') {
      const names = objects.at(-1)!;
      if (names.has(string)) throw inexactJsonError(string, 'names two fields of one object; remove one');
      names.add(string);
    } else if (!isExactNumber(token, isPortable))
      throw inexactJsonError(token, 'is too large or too precise; write it as a string');
  }
  return value;
}

/** Returns the position after the closing quote. */
function endOfString(text: string, start: number): number {
  for (let quote = text.indexOf('"', start); ; quote = text.indexOf('"', quote + 1)) {
    let backslashes = 0;
    while (text[quote - 1 - backslashes] === '\\') backslashes += 1;
    if (backslashes % 2 === 0) return quote + 1;
  }
}

/** True if the nearest double prints with the same digits. So 0.1, 1.50 and 1e3 are kept. */
function isExactNumber(token: string, isPortable: boolean): boolean {
  const number = Number(token);
  if (number > (isPortable ? Number.MAX_SAFE_INTEGER : Number.MAX_VALUE)) return false;
  return String(number) === token || significantDigits(String(number)) === significantDigits(token);
}

/** Returns the significant digits, or undefined for zero. */
const significantDigits = (token: string) => /[1-9](\d*[1-9])?/.exec(token.split(/e/i)[0]!.replace('.', ''))?.[0];

function inexactJsonError(part: string, problem: string): InexactJson {
  const start = part.slice(0, QUOTED_CHARS_MAX).replace(/[^ -~]/g, '?');
  return new InexactJson(`"${start}${part.length > QUOTED_CHARS_MAX ? '...' : ''}" ${problem}`);
}
