// Options that several commands share, and the parsers of their lists of hosts. values.ts parses single values.
//
// Commander prints a parser's error after its own sentence "... argument 'x' is invalid.". So each error here only says
// which form is expected.

import { InvalidArgumentError, Option } from 'commander';
import { membersMin, type Protocol, protocols } from '../../protocol/base/modes.ts';
import { usageError } from './errors.ts';
import { parsePort, parseTimeout } from './values.ts';

/** The parsed options of the command that a function defines. */
export type OptionsOf<Define extends (...args: never[]) => { opts(): unknown }> = Readonly<
  ReturnType<ReturnType<Define>['opts']>
>;

export const timeoutOption = (help: string, otherwise: string) =>
  new Option('--timeout <time>', help).argParser(parseTimeout).default(parseTimeout(otherwise), otherwise);

export const passphraseFileOption = () =>
  new Option(
    '--passphrase-file <file>',
    "read the key's passphrase from the first line of this file (default: SYNOD_PASSPHRASE, or else ask on the " +
      'terminal)',
  );

/** The parser of an option that may be repeated: collects all its values. */
export const collectValues = (text: string, before: readonly string[] = []): readonly string[] => [...before, text];

export interface HostAndPort {
  readonly name: string | null;
  readonly host: string;
  readonly port: number;
}

/** Parses `[name=]host:port,...`, with IPv6 addresses in brackets. */
export function parseHostList(text: string): readonly HostAndPort[] {
  return text.split(',').map((entry) => {
    const [, name = null, host, bracketed, digits] =
      /^\s*(?:([a-z0-9-]{1,32})=)?(?:([\w.-]+)|\[([0-9a-fA-F:.]+)\]):(\d{1,5})\s*$/.exec(entry) ?? [];
    const hostname = host ?? bracketed;
    if (hostname === undefined || digits === undefined)
      throw new InvalidArgumentError(
        `host:port or name=host:port, separated by commas; ${JSON.stringify(entry)} is not. A name has 1 to 32 of a-z, 0-9 and -.`,
      );
    return { name, host: hostname, port: parsePort(digits) };
  });
}

/** Returns the host as a URL needs it: an IPv6 address gets brackets. */
export const formatUrlHost = (host: string): string => (host.includes(':') ? `[${host}]` : host);

/** Selects the protocol in the genesis document of a new network. */
export const protocolOption = () =>
  new Option(
    '--protocol <name>',
    'the consensus protocol; only pbft tolerates members that lie (Byzantine faults), and the others tolerate ' +
      'only crashes',
  )
    .choices(protocols)
    .default('pbft');

export const paramOption = () =>
  new Option(
    '--param <name=value>',
    'set a consensus parameter, such as viewTimeoutMs=1000 (docs/reference/wire.md lists them); repeat for several',
  ).argParser(collectValues);

export const issuerOption = () =>
  new Option(
    '--issuer <key>',
    'make the network permissioned: only clients that this issuer puts on the allowlist may write and, by ' +
      "default, read; give the issuer's key file or public key in hex, and repeat for several (default: anybody " +
      'may write and read)',
  ).argParser(collectValues);

export const replicasHelp = (what: string): string =>
  `the number of replicas ${what}: at most 128, and at least 4 for pbft or 3 for the other protocols ` +
  '(default: that minimum)';

/** Returns the requested number of replicas, or the protocol's minimum. */
export function replicaCountOf({ protocol, replicas }: { protocol: Protocol; replicas?: number }): number {
  const least = membersMin(protocol);
  if (replicas !== undefined && replicas < least)
    throw usageError(`--replicas ${replicas}: ${protocol} needs at least ${least}`);
  return replicas ?? least;
}

export function parseHostAndPort(text: string): Omit<HostAndPort, 'name'> {
  if (/[,=]/.test(text)) throw new InvalidArgumentError('one host:port.');
  const { host, port } = parseHostList(text)[0]!;
  return { host, port };
}
