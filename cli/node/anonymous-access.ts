// Keeps an operator from publishing a permissioned chain by mistake.
//
// A node may serve the programs of its own host without a token, such as an observer that was made with
// `--leave-open`. A proxy on that host is such a program, so behind a proxy the node serves everybody. No node can
// detect the proxy. But an operator who creates a token expects that callers need one. So that step is refused until
// the operator chooses `--close` or `--leave-open`.

import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { Option } from 'commander';
import { native } from '../../crypto/native.ts';
import { hasEverHadIssuers } from '../../daemon/access/access.ts';
import { CONFIG_CHECK_MS, listOpenFields } from '../../daemon/access/openness.ts';
import { loadGenesis, type NodeConfig, type NodeConfigDocument } from '../../daemon/config.ts';
import { readConfigDocument, requireEncryptedTokens, writeConfigDocument } from '../shared/config-edits.ts';
import { loadEpochs, ownEpochsFile } from '../shared/epochs-file.ts';
import { CommandError, unwrapOrThrow } from '../shared/errors.ts';
import { printNotice } from '../shared/output.ts';

export interface AccessChoice {
  readonly close?: true;
  readonly leaveOpen?: true;
  readonly allowHttp?: true;
}

export const closeOption = () =>
  new Option('--close', "change the node's config, so that reading and submitting need a token").conflicts('leaveOpen');

export const leaveOpenOption = () => new Option('--leave-open', 'allow anonymous access, without a token');

export const describeOpenFields = (fields: readonly string[]): string =>
  `callers without a token can use the chain at this node (open: ${fields.join(', ')})`;

export const openAccessError = (file: string, fields: readonly string[]): CommandError =>
  new CommandError({
    code: 'access-open',
    sentence: `${file}: ${describeOpenFields(fields)}`,
    remedy:
      'Add --close to require a token from every caller, or --leave-open if only trusted programs reach the node.',
  });

/** Makes the config require tokens. Probes stay open, and so do metrics on a port of their own. */
export function requireTokens(document: NodeConfigDocument): void {
  if (document.reading === 'open') document.reading = 'closed';

  const { http } = document;
  if (http === null) return;
  delete http.signWithNodeKey;
  for (const role of ['read', 'submit', 'metrics'] as const) {
    const settings = http.roles?.[role];
    const isSeparate = role === 'metrics' && (settings?.port ?? http.port) !== http.port;
    if (settings?.access === 'off' || isSeparate) continue;
    http.roles = { ...http.roles, [role]: { ...settings, access: 'token' } };
  }
}

/**
 * Carries out the operator's choice, before the node gets a token.
 * @throws CommandError access-open if a permissioned chain is open here, and the operator has not chosen
 */
export async function applyAccessChoice(
  config: NodeConfig,
  { close, leaveOpen, allowHttp }: AccessChoice,
): Promise<void> {
  if (close) return saveConfigRequiringTokens(config, allowHttp);

  const fields = listOpenFields(config);
  if (fields.length === 0) return;
  if (leaveOpen) return printNotice(`Still, ${describeOpenFields(fields)}.`);
  if (isChainPermissioned(config)) throw openAccessError(config.file, fields);
}

/** True if an epoch that this node knows has issuers. The node stays closed after the last one is removed. */
export function isChainPermissioned(config: NodeConfig): boolean {
  const { genesis } = unwrapOrThrow(loadGenesis(native, config.genesis));
  return hasEverHadIssuers(loadEpochs(genesis, ownEpochsFile(config)));
}

async function saveConfigRequiringTokens(before: NodeConfig, allowHttp: boolean | undefined): Promise<void> {
  const { file } = before;
  const document = readConfigDocument(file);
  requireTokens(document);
  if (isDeepStrictEqual(document, readConfigDocument(file))) return;

  const remedy = 'Set `http.tls` in the config (docs/how-to/tls.md)';
  requireEncryptedTokens(document, { before, isPermissioned: isChainPermissioned(before), allowHttp, remedy });
  await writeConfigDocument(file, document);
  // When the command ends, a running node must already refuse strangers (AUTH-14).
  await sleep(2 * CONFIG_CHECK_MS);
  printNotice(`${file} now requires tokens. Make a new backup, because an older one would restore the open config.`);
}
