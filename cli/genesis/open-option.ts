// The option `--open`. On a chain without issuers, everybody who reaches a replica can read and write. So if other
// hosts can reach the replicas, the founder must choose between `--issuer` and `--open`. If all addresses are loopback,
// the founder was not asked, so a node that listens elsewhere needs `--open` (shared/config-guard.ts).

import { Option } from 'commander';
import { isLoopback } from '../shared/addresses.ts';
import { usageError } from '../shared/errors.ts';

export const openOption = () =>
  new Option(
    '--open',
    'let anybody who reaches a replica read and write; a network beyond loopback needs this or --issuer',
  ).conflicts('issuer');

interface AccessOptions {
  readonly issuer?: readonly string[];
  readonly open?: true;
}

/** Throws if a member's host is beyond loopback, and the founder has not said who may use the chain. */
export function requireIssuerOrOpen(hosts: readonly string[], { issuer, open }: AccessOptions): void {
  const exposed = hosts.find((host) => !isLoopback(host));
  if (exposed === undefined || issuer !== undefined || open) return;
  throw usageError(
    `the network has no issuer, so anybody who reaches ${exposed} could read and write`,
    'Make a key with `synod keys generate issuer.key`, and add --issuer issuer.key. For a public network, add --open.',
  );
}
