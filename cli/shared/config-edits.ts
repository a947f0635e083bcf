// Changes a node's config for the commands. They edit the document, so defaults and relative paths stay as they are.

import { realpathSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { Option } from 'commander';
import { fileBytesMax, loadConfig, type NodeConfig, type NodeConfigDocument } from '../../daemon/config.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { writeFileAtomically } from '../../storage/files.ts';
import { usageError } from './errors.ts';
import { encodePrettyJson } from './network-files.ts';
import { collectValues } from './options.ts';

/** The caller must have checked the file with `loadConfig`. */
export const readConfigDocument = (file: string): NodeConfigDocument => JSON.parse(readTextFile(file, fileBytesMax));

/** Replaces the file atomically. Its mode, and a symbolic link to it, stay. */
export const writeConfigDocument = (file: string, document: NodeConfigDocument): Promise<void> =>
  writeFileAtomically(realpathSync(file), encodePrettyJson(document), undefined, statSync(file).mode & 0o777);

export const configSettingOption = () =>
  new Option(
    '--set <field=value>',
    'set a field of the config, such as retainBlocks=100000 or peers.west=ws://10.0.0.5:7000; repeat for several',
  ).argParser(collectValues);

export const hostNameOption = () =>
  new Option('--host-name <name>', 'a DNS name under which callers reach the HTTP API; repeat for several').argParser(
    collectValues,
  );
export const tlsCertOption = () => new Option('--tls-cert <file>', 'serve HTTPS with the certificate in this PEM file');
export const tlsKeyOption = () => new Option('--tls-key <file>', "the PEM file with that certificate's key");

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

/** Applies `FIELD=VALUE`. Dots in the field lead into objects. A value that is no JSON counts as a string. */
export function applySetting(config: Record<string, unknown>, setting: string): void {
  const [, field, separator, rest = ''] = /^([a-z0-9-]+)([.=])(.+)$/is.exec(setting) ?? [];
  if (field === undefined) throw usageError(`--set ${setting}: FIELD=VALUE is required, such as log.level=debug`);

  if (separator === '.') {
    const inner = { ...Object(config[field]) };
    config[field] = inner;
    applySetting(inner, rest);
    return;
  }

  try {
    config[field] = JSON.parse(rest);
  } catch {
    config[field] = rest;
  }
}

/** Returns the config that this document would give at this path. @throws CommandError if a setting is invalid */
export function validateConfigDocument(file: string, document: NodeConfigDocument): NodeConfig {
  const config = loadConfig(file, JSON.stringify(document));
  if ('refused' in config)
    throw usageError(`--set ${config.field}: ${config.problem}`, 'See docs/reference/config.md.');
  return config;
}
