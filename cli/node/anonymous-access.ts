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
import { readConfigDocument } from '../shared/config-edits.ts';
import { type ConfigCheck, guardConfig } from '../shared/config-guard.ts';
import { loadEpochs, ownEpochsFile } from '../shared/epochs-file.ts';
import { CommandError, unwrapOrThrow } from '../shared/errors.ts';
import { printNotice } from '../shared/output.ts';

export { leaveOpenOption } from '../shared/config-edits.ts';

export interface AccessChoice {
  readonly close?: true;
  readonly leaveOpen?: true;
  readonly allowHttp?: true;
}

export const closeOption = () =>
  new Option('--close', "change the node's config, so that its HTTP API needs a token").conflicts('leaveOpen');

export const describeOpenFields = (fields: readonly string[]): string =>
  `callers without a token can use the chain at this node (open: ${fields.join(', ')})`;

const openAccessError = (file: string, fields: readonly string[]): CommandError =>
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
export const isChainPermissioned = (config: NodeConfig): boolean => hasEverHadIssuers(loadOwnEpochs(config));

function loadOwnEpochs(config: NodeConfig) {
  const { genesis } = unwrapOrThrow(loadGenesis(native, config.genesis));
  return loadEpochs(genesis, ownEpochsFile(config));
}

/** Replaces a node's config by an edited document. Returns false if the document is unchanged. @throws CommandError */
export async function saveEditedConfig(
  before: NodeConfig,
  document: NodeConfigDocument,
  check: Pick<ConfigCheck, 'consent' | 'remedies'>,
): Promise<boolean> {
  const { file } = before;
  // A pod repeats its options at each start, so no check may stop a run that changes nothing.
  if (isDeepStrictEqual(document, readConfigDocument(file))) return false;

  await guardConfig(file, document, { ...check, before, epochs: loadOwnEpochs(before).documents }).write(file);
  // When the command ends, a running node must already refuse strangers (AUTH-14).
  await sleep(2 * CONFIG_CHECK_MS);
  return true;
}

async function saveConfigRequiringTokens(before: NodeConfig, allowHttp: boolean | undefined): Promise<void> {
  const { file } = before;
  const document = readConfigDocument(file);
  requireTokens(document);

  const remedies = { allowHttp: 'Set `http.tls` in the config (docs/how-to/tls.md)' };
  if (await saveEditedConfig(before, document, { consent: { allowHttp }, remedies }))
    printNotice(`${file} now requires tokens. Make a new backup, so that it has this config.`);
}
