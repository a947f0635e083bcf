// Tells whether a host in a config is this machine. No name is looked up, because a name server may be wrong or slow.

import { isIPv4 } from 'node:net';
import { networkInterfaces } from 'node:os';

export const isLoopback = (host: string): boolean =>
  host === 'localhost' || host === '::1' || (isIPv4(host) && host.startsWith('127.'));

/** Returns the host of a valid URL, without the brackets of an IPv6 address. */
export const hostOfUrl = (url: string): string => new URL(url).hostname.replace(/^\[|\]$/g, '');

/** True if a connection to this address never leaves this machine. */
export function isOwnAddress(host: string): boolean {
  if (isLoopback(host) || host === '0.0.0.0' || host === '::') return true;
  return Object.values(networkInterfaces()).some((each) => each?.some(({ address }) => address === host));
}
