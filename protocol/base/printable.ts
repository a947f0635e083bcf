// Text from a peer or a file, made safe for a log line or a terminal.

const textCharsMax = 120;

/** Returns truncated, printable ASCII, without line breaks or terminal escapes. */
export function printable(text: string): string {
  return text.slice(0, textCharsMax).replace(/[^\x20-\x7e]/g, '?');
}
