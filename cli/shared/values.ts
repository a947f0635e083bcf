// The one parser for each kind of value that people type, in an argument or in an environment variable.
//
// Each parser accepts only forms that have one meaning, and never falls back to another kind of value. So `100.000` is
// no number, because half the world reads it as a hundred thousand. A time needs its zone, and a day must exist.
//
// A parser throws commander's InvalidArgumentError, which names only the expected form. Commander puts the flag and the
// text before that. For a part of an argument, `parseOrThrow` does the same.

import { InvalidArgumentError } from 'commander';
import { z } from 'zod';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { usageError } from './errors.ts';

export type Parser<T> = (text: string) => T;

/** Returns the parsed value. `source` says where the text stands, such as `--param window`. @throws CommandError */
export function parseOrThrow<T>(source: string, text: string, parse: Parser<T>): T {
  try {
    return parse(text);
  } catch (error) {
    if (!(error instanceof InvalidArgumentError)) throw error;
    throw usageError(`${source}: '${text}' is invalid`, `Give ${error.message}`);
  }
}

/** Returns the parser of a whole number in this range. It takes digits only. */
export function integerParser(low: number, high: number = Number.MAX_SAFE_INTEGER): Parser<number> {
  return (text) => {
    const value = Number(text);
    if (/^\d+$/.test(text) && Number.isSafeInteger(value) && value >= low && value <= high) return value;
    const range = high === Number.MAX_SAFE_INTEGER ? `from ${low}` : `from ${low} to ${high}`;
    throw new InvalidArgumentError(`a whole number ${range}${/\d[.,'_ ]\d/.test(text) ? ', in digits only' : ''}.`);
  };
}

export const parsePort: Parser<number> = integerParser(1, 65_535);

/** Parses the first and the last port of a range, such as 20000-25000. */
export function parsePortRange(text: string): readonly [number, number] {
  const [, first, last] = /^(\d+)-(\d+)$/.exec(text) ?? [];
  if (first !== undefined && last !== undefined && parsePort(first) < parsePort(last))
    return [parsePort(first), parsePort(last)];
  throw new InvalidArgumentError('a range of ports, such as 20000-25000.');
}

/** Returns the port of a URL, or the default port of its scheme. */
export const portOf = ({ port, protocol }: URL): number => Number(port || (/^(http|ws)s:$/.test(protocol) ? 443 : 80));

/** A point before exactly three digits may separate thousands, unless the number begins with a zero. */
const DECIMAL = /^(?![1-9]\d{0,2}\.\d{3}$)\d+(?:\.\d+)?$/;

/** Parses a number that may have a fraction, such as 2.5. */
export function parseDecimal(text: string): number {
  if (DECIMAL.test(text) && Number.isFinite(Number(text))) return Number(text);
  throw new InvalidArgumentError('a number such as 2.5 or 1500, without a mark between thousands.');
}

const MS_PER_UNIT: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Parses a duration such as 500ms, 30s, 2m, 8h or 3d, and returns milliseconds. Only 0 needs no unit. */
export function parseDuration(text: string): number {
  const [, digits = '', unit] = /^([\d.]+)(ms|s|m|h|d)?$/.exec(text) ?? [];
  const ms = Math.round(Number(digits) * MS_PER_UNIT[unit ?? 'd']!);
  if (!DECIMAL.test(digits) || !Number.isSafeInteger(ms))
    throw new InvalidArgumentError('a time such as 500ms, 30s or 2m, without a mark between thousands.');
  if (unit !== undefined || Number(digits) === 0) return ms;
  throw new InvalidArgumentError(
    `a time with its unit: ${digits}ms, ${digits}s, ${digits}m, ${digits}h or ${digits}d.`,
  );
}

/** Parses a duration for a timer. Node fires a timer of 25 days or more at once. */
export function parseDelay(text: string): number {
  const ms = parseDuration(text);
  if (ms <= 24 * MS_PER_UNIT.d!) return ms;
  throw new InvalidArgumentError('a time of at most 24d.');
}

/**
 * Parses a `--timeout`. A bare number means seconds, as in curl and in each default. From 1000 on it could as well mean
 * milliseconds, so it needs its unit.
 */
export const parseTimeout = (text: string): number => parseDelay(Number(text) < 1000 ? `${text}s` : text);

/** Returns milliseconds since 1970. The zone is required, so that all hosts read the same time. */
export function parseZonedTime(text: string): number {
  // zod wants the seconds, which ISO 8601 lets people leave out.
  const withSeconds = text.replace(/(T\d\d:\d\d)(?=[Z+-])/, '$1:00');
  const time = Date.parse(withSeconds);
  if (z.iso.datetime({ offset: true }).safeParse(withSeconds).success && time >= 0) return time;
  throw new InvalidArgumentError('a time with its zone, such as 2030-01-31T12:00:00Z from `date -u +%FT%TZ`.');
}

/** Returns milliseconds since 1970. A date without a time means the start of that day in UTC. */
export function parseFutureTime(text: string): number {
  const isDate = /^\d{4}-\d\d-\d\d$/.test(text);
  if (isDate && !z.iso.date().safeParse(text).success) throw new InvalidArgumentError('a day that the calendar has.');
  if (!isDate && !/^\d{4}-\d\d-\d\d[T ]/.test(text))
    throw new InvalidArgumentError('a future date, such as 2040-01-31, or a time with its zone.');

  const time = parseZonedTime(isDate ? `${text}T00:00:00Z` : text);
  if (time > Date.now()) return time;
  throw new InvalidArgumentError('a future date, such as 2040-01-31.');
}

/** True if a person has meant this text as a key or a hash, and not as a path, even if a digit is missing. */
export const looksLikeHash = (text: string): boolean => /^(0x)?[0-9a-f]{48,}$/i.test(text);

/** Parses a hash, a chain id or a public key: 64 hex digits in either case, with or without `0x`. */
export function parseHash(text: string): Bytes {
  const digits = text.replace(/^0x/i, '');
  const bytes = fromHex(digits);
  if (bytes?.length === 32) return bytes;
  throw new InvalidArgumentError(`64 hex digits${looksLikeHash(text) ? `; this has ${digits.length}` : ''}.`);
}
