// Finds the addresses of host names. Node's own lookup cannot be cancelled, and all names share two threads for
// it. So one dead name server would hold up every other name, and the exit of the process.
// This file asks the name servers itself, without a thread.

import { promises as dns, type LookupAddress } from 'node:dns';
import { readFileSync } from 'node:fs';
import { isIP, type LookupFunction } from 'node:net';
import { BoundedCache } from '../../crypto/cache.ts';
import { HANDSHAKE_MS } from './dial-times.ts';

/** After this time the next name server is asked, and a refusal no longer counts as prompt. */
const RETRY_MS = 1_000;
/**
 * How long a caller waits for a better answer if an address is known: the last good one, or one of the other family.
 */
const BETTER_ANSWER_WAIT_MS = 250;
const NAMES_MAX = 1_024;
const ADDRESSES_MAX = 16;

type Addresses = readonly LookupAddress[];
/** Resolves to at least one address, or rejects. The signal cancels the work. */
export type Resolve = (name: string, signal: AbortSignal) => Promise<Addresses>;

interface Lookup {
  readonly found: Promise<Addresses>;
  readonly ending: AbortController;
  callers: number;
}

/** Runs one lookup for each name at a time, and keeps the last good addresses. */
export class DnsCache {
  readonly #resolve: Resolve;
  readonly #runningLookups = new Map<string, Lookup>();
  readonly #lastGoodAddresses = new BoundedCache<Addresses>(NAMES_MAX);

  constructor(resolve: Resolve) {
    this.#resolve = resolve;
  }

  /**
   * Returns the last good addresses if the lookup fails or is slow.
   * A slow lookup goes on, until all callers have aborted.
   */
  async resolveAddresses(name: string, signal?: AbortSignal): Promise<Addresses> {
    signal?.throwIfAborted();
    const lookup = this.#runningLookups.get(name) ?? this.#startLookup(name);
    lookup.callers += 1;
    signal?.addEventListener('abort', () => --lookup.callers === 0 && lookup.ending.abort());

    const known = this.#lastGoodAddresses.get(name);
    if (known === undefined) return lookup.found;
    return new Promise((resolve) => {
      setTimeout(resolve, BETTER_ANSWER_WAIT_MS, known).unref();
      lookup.found.then(resolve, () => resolve(known));
    });
  }

  #startLookup(name: string): Lookup {
    if (this.#runningLookups.size >= NAMES_MAX) throw dnsError('EAI_AGAIN', name);

    const ending = new AbortController();
    const deadline = setTimeout(() => ending.abort(), HANDSHAKE_MS);
    const found = this.#resolve(name, ending.signal)
      .then((all) => {
        const addresses = all.slice(0, ADDRESSES_MAX);
        this.#lastGoodAddresses.set(name, addresses);
        return addresses;
      })
      .finally(() => {
        clearTimeout(deadline);
        this.#runningLookups.delete(name);
      });

    const lookup = { found, ending, callers: 0 };
    this.#runningLookups.set(name, lookup);
    return lookup;
  }
}

const resolveWithSystem = (name: string): Promise<Addresses> => dns.lookup(name, { all: true });
/** Other systems keep their settings in other places. */
const dnsCache = new DnsCache(process.platform === 'linux' ? resolveOnLinux : resolveWithSystem);

/** Returns the option `lookup` for a socket. Abort the signal when the socket is no longer wanted. */
export const abortableDnsLookup =
  (signal?: AbortSignal): LookupFunction =>
  (name, { all }, done) =>
    void dnsCache.resolveAddresses(name.toLowerCase(), signal).then(
      (found) => (all ? done(null, [...found]) : done(null, found[0]!.address, found[0]!.family)),
      (error) => done(error, []),
    );

async function resolveOnLinux(name: string, signal: AbortSignal): Promise<Addresses> {
  const listed = readConfigLines('/etc/hosts').flatMap(([address = '', ...aliases]) =>
    isIP(address) !== 0 && aliases.includes(name) ? [address] : [],
  );
  if (listed.length > 0) return listed.map(toLookupAddress);
  if (/(^|\.)localhost\.?$/.test(name)) return ['127.0.0.1', '::1'].map(toLookupAddress); // RFC 6761

  const began = performance.now();
  const resolver = new dns.Resolver({ timeout: RETRY_MS });
  signal.addEventListener('abort', () => resolver.cancel());
  for (const candidate of expandSearchDomains(name)) {
    const found = signal.aborted ? [] : await queryNameServers(resolver, candidate);
    if (found.length > 0) return found.map(toLookupAddress);
  }

  if (signal.aborted || performance.now() - began > RETRY_MS) throw dnsError('EAI_AGAIN', name);
  // The system may have other sources for local names, such as mDNS. No member's name server answers for those names.
  if (/^[^.]+(\.local)?$/.test(name)) return resolveWithSystem(name);
  throw dnsError('ENOTFOUND', name);
}

/** Returns the addresses of both families, IPv4 first. Some name servers never answer for one family. */
async function queryNameServers(resolver: dns.Resolver, name: string): Promise<string[]> {
  let patience: NodeJS.Timeout | undefined;
  const queryFamily = async (family: 'resolve4' | 'resolve6') => {
    const found = await resolver[family](name).catch(() => []);
    if (found.length > 0) patience ??= setTimeout(() => resolver.cancel(), BETTER_ANSWER_WAIT_MS);
    return found;
  };

  const found = await Promise.all([queryFamily('resolve4'), queryFamily('resolve6')]);
  clearTimeout(patience);
  return found.flat();
}

/** Returns the name with and without the search domains, in the order of resolv.conf(5). */
function expandSearchDomains(name: string): string[] {
  if (name.endsWith('.')) return [name];
  const { LOCALDOMAIN, RES_OPTIONS } = process.env;
  const lines = readConfigLines('/etc/resolv.conf');
  const search = LOCALDOMAIN?.split(/\s+/) ?? lines.findLast(([key]) => key === 'search' || key === 'domain')?.slice(1);
  const ndots = Number(/.*ndots:(\d+)/.exec(`${lines.flat()} ${RES_OPTIONS}`)?.[1] ?? 1);
  const extended = (search ?? []).filter((domain) => /\w/.test(domain)).map((domain) => `${name}.${domain}`);
  return name.split('.').length > ndots ? [name, ...extended] : [...extended, name];
}

/** Returns the words of each line, without comments. A file that cannot be read has no lines. */
function readConfigLines(path: string): string[][] {
  try {
    const text = readFileSync(path, 'latin1').replace(/[#;].*/g, '');
    return text.split('\n').map((line) => line.trim().toLowerCase().split(/\s+/));
  } catch {
    return [];
  }
}

const toLookupAddress = (address: string): LookupAddress => ({ address, family: isIP(address) });
const dnsError = (code: string, name: string) => Object.assign(new Error(`lookup ${code} ${name}`), { code });
