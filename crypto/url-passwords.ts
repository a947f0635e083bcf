// Hides the password of a URL, before the URL reaches an error, a log or a report. Portable.
//
// A proxy may ask for basic authentication, so a node's URL may have a password. The URL parser cannot find that
// password: a password with `/` or `#` makes the URL invalid, and an invalid URL is the one that an error quotes.
// So everything from the user's colon to the last `@` counts as the password. If in doubt, too much is hidden.
//
// Example: `https://shop:a/b@node.example` is shown as `https://shop:***@node.example`.

/**
 * A scheme and a user, and then the password. A password may have blanks, unless it begins like a port. The bounds keep
 * the search linear, because a text may be a peer's.
 */
const URL_IN_TEXT = /([a-z]:\/{1,2}[^\s:/[]{0,256}:)(?:\S{0,4096}|(?!\d+\b).{0,256})@/gi;

/** Returns the text with `***` in place of the password of each URL. Not for a user's data, which must stay exact. */
export const hideUrlPasswords = (text: string): string =>
  text.includes('@') ? text.replace(URL_IN_TEXT, '$1***@') : text;

/** Returns the text without the password of this address, which may be malformed, or may lack its scheme. */
export function hidePasswordOf(address: string, text = address): string {
  const [, password] = /^(?:[^:]*:\/+)?[^:]*(:.+@)/s.exec(address) ?? [];
  return password === undefined ? text : text.replaceAll(password, ':***@');
}
