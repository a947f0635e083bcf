// Chooses the address at which to dial a member: the one in the epoch document, or one that the caller was given, such
// as a tunnel in its config.
//
// The newer of the two wins. A given address remembers what the document said at that time, and counts until the
// document says something else. So a member that moves is found again, without an edit to anybody's config.
//
// One operator alone sets its member's address, and the rules accept some that are not URLs, such as `ws://host:70000`.
// Such an address counts as no address. The rules cannot refuse it, because decided blocks must stay valid. Platforms
// also disagree about some URLs, such as `ws://xn--a:1`. So the validity of a block must never depend on this file.

import { ADDRESS_PATTERN } from '../chain/genesis.ts';
import type { EpochDocument } from './document.ts';

/** Every platform has this class, but the types of the bare language lack it. */
declare const URL: new (url: string) => object;

/** [EPO-40] True if the rules accept the address, and it is a URL on this platform. The host may be unreachable. */
export function isValidAddress(address: string): boolean {
  if (!ADDRESS_PATTERN.test(address)) return false;
  try {
    new URL(address);
    return true;
  } catch {
    return false;
  }
}

/** [EPO-40] Returns a member's address from an epoch, or undefined if it is absent or invalid. */
export const usableAddress = (address: string | undefined): string | undefined =>
  address !== undefined && isValidAddress(address) ? address : undefined;

export interface GivenAddress {
  readonly url: string;
  /** The member's address in the epoch document when `url` was given. Undefined if there was none. */
  readonly documentAddress: string | undefined;
}

/**
 * [EPO-25] Returns the newer address.
 * The current epoch's `address` wins if it is valid, and has changed since the other one was given.
 */
export function chooseDialAddress(address: string | undefined, given: GivenAddress | undefined): string | undefined {
  const usable = usableAddress(address);
  return given === undefined || (usable !== undefined && usable !== given.documentAddress) ? usable : given.url;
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
