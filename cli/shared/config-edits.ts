// Changes a node's config for the commands. They edit the document, so defaults and relative paths stay as they are.
// config-guard.ts checks and writes the result.

import { resolve } from 'node:path';
import { Option } from 'commander';
import { fileBytesMax, loadConfig, type NodeConfig, type NodeConfigDocument } from '../../daemon/config.ts';
import { usageError } from './errors.ts';
import { parseJsonText, readTextFile } from './input-files.ts';
import { collectValues, type HostAndPort, parseHostAndPort } from './options.ts';

/** The caller must have checked the file with `loadConfig`. */
export const readConfigDocument = (file: string) =>
  parseJsonText(readTextFile(file, fileBytesMax), file) as NodeConfigDocument;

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

export const exposeOption = () =>
  new Option('--open', 'listen beyond loopback, although the network has no issuer and only loopback addresses');

export const leaveOpenOption = () => new Option('--leave-open', 'allow anonymous access, without a token');
