// Changes a node's config for the commands. They edit the document, so defaults and relative paths stay as they are.

import { resolve } from 'node:path';
import { Option } from 'commander';
import { accessModeOf } from '../../daemon/access/openness.ts';
import { addressOfRole, isExemptFromTls, roles } from '../../daemon/access/roles.ts';
import { fileBytesMax, loadConfig, type NodeConfig, type NodeConfigDocument } from '../../daemon/config.ts';
import { isLoopback } from './addresses.ts';
import { CommandError, usageError } from './errors.ts';
import { parseJsonText, readTextFile } from './input-files.ts';
import { encodePrettyJson } from './network-files.ts';
import { collectValues, formatUrlHost, type HostAndPort, parseHostAndPort } from './options.ts';
import { updateFile } from './output-files.ts';

/** The caller must have checked the file with `loadConfig`. */
export const readConfigDocument = (file: string) =>
  parseJsonText(readTextFile(file, fileBytesMax), file) as NodeConfigDocument;

/** Replaces the file atomically. Its mode, and a symbolic link to it, stay. */
export const writeConfigDocument = (file: string, document: NodeConfigDocument): Promise<void> =>
  updateFile(file, encodePrettyJson(document));

export const hostNameOption = () =>
  new Option('--host-name <name>', 'a DNS name under which callers reach the HTTP API; repeat for several').argParser(
    collectValues,
  );
export const tlsCertOption = () => new Option('--tls-cert <file>', 'serve HTTPS with the certificate in this PEM file');
export const tlsKeyOption = () => new Option('--tls-key <file>', "the PEM file with that certificate's key");

export const metricsOption = () =>
  new Option(
    '--metrics <host:port>',
    'serve the metrics on this port of their own, without TLS and without a token',
  ).argParser(parseHostAndPort);

/** Returns the entry of `http.roles` that `--metrics` sets. */
export const metricsRoleAt = (address: Omit<HostAndPort, 'name'>) =>
  ({ metrics: { ...address, access: 'open', tls: false } }) as const;

interface HttpsOptions {
  readonly hostName?: readonly string[];
  readonly tlsCert?: string;
  readonly tlsKey?: string;
}

/** Returns the fields of `http` that these three options set. @throws CommandError */
export function httpsSettingsOf({ hostName, tlsCert, tlsKey }: HttpsOptions) {
  if (Boolean(tlsCert) !== Boolean(tlsKey)) throw usageError('--tls-cert and --tls-key need each other', 'Give both.');
  return {
    ...(hostName && { names: [...hostName] }),
    ...(tlsCert && tlsKey && { tls: { certFile: resolve(tlsCert), keyFile: resolve(tlsKey) } }),
  };
}

/** Returns the config that this document would give at this path. @throws CommandError if a setting is invalid */
export function validateConfigDocument(file: string, document: NodeConfigDocument): NodeConfig {
  const config = loadConfig(file, JSON.stringify(document));
  if ('refused' in config)
    throw usageError(`--set ${config.field}: ${config.problem}`, 'See docs/reference/config.md.');
  return config;
}

export const allowHttpConfigOption = () =>
  new Option(
    '--allow-http',
    'let the HTTP API take tokens without TLS beyond loopback, where the network can read them (or set ' +
      'SYNOD_ALLOW_HTTP=1)',
  );

type HttpSettings = Pick<NodeConfigDocument, 'reading'> & {
  readonly http: Pick<NonNullable<NodeConfigDocument['http']>, 'host' | 'port' | 'roles' | 'tls'> | null;
};

/** Returns the URLs beyond loopback at which this config demands a token without TLS. */
export function listPlainTokenUrls(config: HttpSettings, isPermissioned: boolean): string[] {
  const { http } = config;
  if (http === null) return [];

  const urls = roles
    .filter((role) => accessModeOf(config, role, isPermissioned) === 'token')
    .map((role) => addressOfRole(http, role))
    .filter((address) => !isLoopback(address.host) && (http.tls === undefined || isExemptFromTls(http, address)))
    .map(({ host, port }) => `http://${formatUrlHost(host)}:${port}`);
  return [...new Set(urls)];
}

interface TokenTransportCheck {
  readonly isPermissioned: boolean;
  readonly allowHttp?: boolean | undefined;
  /** The config that is replaced. Its URLs stay allowed, because a pod repeats its options at each start. */
  readonly before?: HttpSettings;
  /** What avoids plain HTTP in this command, as the start of a sentence. */
  readonly remedy?: string;
}

/** Throws if this config would make callers send their tokens in plain text, unless the operator allows that. */
export function requireEncryptedTokens(config: HttpSettings, check: TokenTransportCheck): void {
  const { isPermissioned, allowHttp, before, remedy = 'Give --tls-cert and --tls-key' } = check;
  if (allowHttp || process.env.SYNOD_ALLOW_HTTP === '1') return;

  const known = before === undefined ? [] : listPlainTokenUrls(before, isPermissioned);
  const url = listPlainTokenUrls(config, isPermissioned).find((each) => !known.includes(each));
  if (url === undefined) return;
  throw new CommandError({
    code: 'token-needs-tls',
    sentence: `the node would take tokens at ${url}, without TLS, so the network could read them`,
    remedy: `${remedy}, or add --allow-http if that network is encrypted or trusted.`,
  });
}
