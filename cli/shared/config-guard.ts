// The one way to write a node's config. A test forbids every other write of that file in cli/.
//
// Only the operator may expose a node. So `guardConfig` lists what a config would expose, and refuses each *exposure*
// that neither an option of the operator nor the earlier config allows:
//
//   exposure                                                              allowed by
//   other hosts can use a chain without issuers                           --open, or the founders' --open
//   other hosts can use a permissioned chain or the node's key            --leave-open
//     without a credential
//   tokens cross the network in plain text                                --allow-http
//
// The founders were asked for `--open` only if a member's address is beyond loopback (genesis/open-option.ts).
// The exposures of the earlier config stay allowed, because a pod repeats its options at each start, and because a
// backup only copies a config. A restore closes its copy first (node/restore.ts).
//
// Example: a chain without issuers has only loopback addresses. `synod observe --close --listen 0.0.0.0:7000` closes the
// HTTP API, but anybody could still write through the port 7000. So that command needs `--open`.

import { hasIssuers } from '../../daemon/access/access.ts';
import { accessModeOf } from '../../daemon/access/openness.ts';
import { addressOfRole, isExemptFromTls, roles } from '../../daemon/access/roles.ts';
import { loadConfig, type NodeConfig } from '../../daemon/config.ts';
import type { EpochSettings } from '../../protocol/chain/genesis.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { hostOfUrl, isLoopback } from './addresses.ts';
import { CommandError, unwrapOrThrow } from './errors.ts';
import { formatUrlHost } from './options.ts';
import { updateFile } from './output-files.ts';

/** The options with which an operator allows an exposure. */
export interface Consent {
  readonly open?: boolean | undefined;
  readonly leaveOpen?: boolean | undefined;
  readonly allowHttp?: boolean | undefined;
}

interface Exposure {
  readonly needs: keyof Consent;
  /** Two exposures are the same if their sentences are. */
  readonly sentence: string;
}

export interface ConfigCheck {
  /** The epochs that the command knows, from the genesis document on. */
  readonly epochs: readonly EpochSettings[];
  readonly consent?: Consent;
  /** The config that is edited or copied. */
  readonly before?: NodeConfig;
  /** The way to avoid each exposure in this command, as the start of a sentence. */
  readonly remedies?: Partial<Record<keyof Consent, string>>;
}

export interface GuardedConfig {
  /** Writes the file atomically. An existing file keeps its mode, and a symbolic link to it stays. */
  write(path: string, modeIfNew?: number): Promise<void>;
}

const refusals = {
  open: {
    code: 'usage',
    remedy: 'Listen only on loopback, without a proxy',
    option: '--open if the network is public, or has got an issuer since its genesis',
  },
  leaveOpen: {
    code: 'access-open',
    remedy: 'Open neither `reading` nor a role',
    option: '--leave-open if only trusted programs reach the node',
  },
  allowHttp: {
    code: 'token-needs-tls',
    remedy: 'Give --tls-cert and --tls-key',
    option: '--allow-http if that network is encrypted or trusted',
  },
} as const;

/**
 * [AUTH-30] Returns the writer of this document, whose relative paths start at `file`.
 * @throws CommandError if the document is invalid, or exposes more than the operator has allowed
 */
export function guardConfig(file: string, document: object, check: ConfigCheck): GuardedConfig {
  const { epochs, consent = {}, before, remedies } = check;
  const text = `${JSON.stringify(document, null, 2)}\n`;
  const config = unwrapOrThrow(loadConfig(file, text));

  const isPermissioned = epochs.some(hasIssuers);
  const allowed: Consent = {
    open: consent.open || hasMemberBeyondLoopback(epochs[0]!), // the genesis document is always known
    leaveOpen: consent.leaveOpen,
    allowHttp: consent.allowHttp || process.env.SYNOD_ALLOW_HTTP === '1',
  };
  const earlier = new Set(before && listExposures(before, isPermissioned).map(({ sentence }) => sentence));
  const refused = listExposures(config, isPermissioned).find(
    ({ needs, sentence }) => !allowed[needs] && !earlier.has(sentence),
  );

  if (refused !== undefined) {
    const { code, remedy, option } = refusals[refused.needs];
    const { sentence } = refused;
    throw new CommandError({ code, sentence, remedy: `${remedies?.[refused.needs] ?? remedy}, or add ${option}.` });
  }
  return { write: (path, modeIfNew) => updateFile(path, text, modeIfNew) };
}

const hasMemberBeyondLoopback = ({ members }: EpochSettings): boolean =>
  members.flatMap(({ address }) => usableAddress(address) ?? []).some((url) => !isLoopback(hostOfUrl(url)));

/** Returns how other hosts reach a role of the HTTP API. A host name or a certificate suggests a proxy. */
export function listHttpEntrances(config: NodeConfig, role: 'read' | 'submit'): string[] {
  const { http } = config;
  if (http === null) return [];
  return [...listRoleHosts(config, role), ...http.names, ...(http.tls ? ['the HTTPS port'] : [])];
}

function listRoleHosts({ http }: NodeConfig, role: 'read' | 'submit'): string[] {
  return http === null ? [] : [addressOfRole(http, role).host].filter((host) => !isLoopback(host));
}

/** Returns how other hosts reach the port of the client API. */
const listClientEntrances = ({ listen }: NodeConfig): string[] => [
  ...(isLoopback(listen.host) ? [] : [listen.host]),
  ...(listen.behindProxy ? ['the proxy'] : []),
];

const listExposures = (config: NodeConfig, isPermissioned: boolean): Exposure[] => [
  ...listAnonymousExposures(config, isPermissioned),
  ...listPlainTokenExposures(config, isPermissioned),
];

function listAnonymousExposures(config: NodeConfig, isPermissioned: boolean): Exposure[] {
  const withoutIssuer = (field: string, entrance: string): Exposure => ({
    needs: 'open',
    sentence: `the network has no issuer, so anybody who reaches ${entrance} could use it (${field})`,
  });
  const withoutToken = (field: string, entrance: string): Exposure => ({
    needs: 'leaveOpen',
    sentence: `anybody who reaches ${entrance} could use the chain without a token (open: ${field})`,
  });

  const isProtected = isPermissioned || config.http?.signWithNodeKey === true;
  const overHttp = (['read', 'submit'] as const)
    .filter((role) => accessModeOf(config, role, isPermissioned) === 'open')
    .flatMap((role) =>
      isProtected
        ? listHttpEntrances(config, role).map((entrance) => withoutToken(`http.roles.${role}`, entrance))
        : listRoleHosts(config, role).map((host) => withoutIssuer(`http.roles.${role}`, host)),
    );

  // Without issuers, no setting keeps a client of the SDK from writing.
  const clients = listClientEntrances(config);
  if (!isPermissioned) return [...overHttp, ...clients.map((entrance) => withoutIssuer('listen', entrance))];

  const readers = config.reading === 'open' ? [...clients, ...listHttpEntrances(config, 'read')] : [];
  return [...overHttp, ...readers.map((entrance) => withoutToken('reading', entrance))];
}

function listPlainTokenExposures(config: NodeConfig, isPermissioned: boolean): Exposure[] {
  const { http } = config;
  if (http === null) return [];

  return roles
    .filter((role) => accessModeOf(config, role, isPermissioned) === 'token')
    .map((role) => addressOfRole(http, role))
    .filter((address) => !isLoopback(address.host) && (http.tls === undefined || isExemptFromTls(http, address)))
    .map(({ host, port }) => ({
      needs: 'allowHttp',
      sentence: `the node would take tokens at http://${formatUrlHost(host)}:${port}, without TLS, so the network could read them`,
    }));
}
