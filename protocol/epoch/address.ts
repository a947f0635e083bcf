// Chooses the address at which to dial a member: the one in the epoch document, or one that the caller was given, such
// as a tunnel in its config.
//
// The newer of the two wins. A given address remembers what the document said at that time, and counts until the
// document says something else. So a member that moves is found again, without an edit to anybody's config.

import type { EpochDocument } from './document.ts';

export interface GivenAddress {
  readonly url: string;
  /** The member's address in the epoch document when `url` was given. Undefined if there was none. */
  readonly documentAddress: string | undefined;
}

/**
 * [EPO-25] Returns the newer address.
 * The current epoch's `address` wins if it has changed since the other one was given.
 */
export function chooseDialAddress(address: string | undefined, given: GivenAddress | undefined): string | undefined {
  return given === undefined || (address !== undefined && address !== given.documentAddress) ? address : given.url;
}

/** [EPO-25] Wraps an address from a config. Its age is unknown, so it counts as given when the member joined. */
export function configuredAddress(
  { documents }: { readonly documents: readonly EpochDocument[] },
  name: string,
  url: string | undefined,
): GivenAddress | undefined {
  if (url === undefined) return undefined;
  const first = documents.flatMap(({ members }) => members).find((member) => member.name === name);
  return { url, documentAddress: first?.address };
}
