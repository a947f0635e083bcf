// Turns bytes into text for programs [EXACT-1], and text into something that a person can trust.
//
// The usual decoders replace each invalid byte by U+FFFD, and drop a byte order mark. Then "Müller" and "Möller" from
// a Windows file are one text. A terminal or a page loses more: it hides some characters, and obeys others.
//
// So `decodeUtf8` refuses instead of replacing, and the other functions write an escape for each character that has no
// shape of its own. Two different inputs never give the same output, unless the output says that it is cut. Letters
// that only look alike, such as a Latin and a Cyrillic "a", stay as they are.
//
// Examples: the bytes 4d fc are shown as `\x4dfc`, and the text `\x4dfc` as `\\x4dfc`.

import { type Bytes, toHex } from './bytes.ts';

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Controls, changes of direction, unpaired surrogates, unassigned characters, and all blanks but the plain space. */
const HIDDEN = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/gu;
const NAMED: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/** Returns the text with these very bytes, or undefined if they are not UTF-8. A byte order mark stays in the text. */
export function decodeUtf8(bytes: Bytes): string | undefined {
  try {
    return decoder.decode(bytes);
  } catch (error) {
    // A lack of memory says nothing about the bytes.
    if (Object(error).name !== 'TypeError') throw error;
    return undefined;
  }
}

/** Returns the encoding that the byte order mark names, or UTF-8. */
export function encodingOf([first, second]: Bytes): string {
  if (first === 0xfe && second === 0xff) return 'utf-16be';
  if (first === 0xff && second === 0xfe) return 'utf-16le';
  return 'utf-8';
}

/** Returns a file's text without a byte order mark, and with LF as the end of each line. Undefined if it is not text. */
export function decodeSavedText(bytes: Bytes): string | undefined {
  try {
    return new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes).replaceAll('\r\n', '\n');
  } catch {
    return undefined;
  }
}

const escapeChar = (char: string): string => NAMED[char] ?? `\\u{${char.codePointAt(0)!.toString(16)}}`;

/** Returns one line, with escapes for hidden characters, for backslashes, and for a space at either end. */
export const escapeForDisplay = (text: string): string =>
  text.replaceAll('\\', '\\\\').replace(HIDDEN, escapeChar).replace(/^ | $/g, '\\u{20}');

/**
 * Returns one line that no terminal obeys. Backslashes stay, so a line may pass through this function twice.
 * Two inputs may give the same line, so show a user's data with `escapeForDisplay`.
 */
export const escapeControls = (text: string): string => text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, escapeChar);

const unitEscape = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;

/** Returns the same JSON with escapes for hidden characters. The only blanks between its tokens are spaces and LF. */
export const escapeJsonText = (json: string): string =>
  json.replace(HIDDEN, (char) =>
    // A line break inside a string is escaped already, so this one belongs to the indentation.
    char === '\n' ? char : char.split('').map(unitEscape).join(''),
  );

/** Returns JSON that parses to the same value, with escapes for hidden characters. */
export const jsonForDisplay = (value: unknown, indent?: number): string =>
  escapeJsonText(JSON.stringify(value, null, indent));

/**
 * Returns one line: UTF-8 as `escapeForDisplay` shows it, and other bytes as `\x` and hex.
 * If the text or the hex has more than `charsMax` characters, the line has its start, and then `... (N bytes)`.
 */
export function bytesForDisplay(bytes: Bytes, charsMax = Number.POSITIVE_INFINITY): string {
  const text = decodeUtf8(bytes);
  const whole = text ?? toHex(bytes.subarray(0, charsMax));
  const start = whole.slice(0, charsMax);
  const shown = text === undefined ? `\\x${start}` : escapeForDisplay(start);
  return start === whole ? shown : `${shown}... (${bytes.length} bytes)`;
}
