// A consortium on loopback in which each firm has its own member, operator and issuer. The files of the firm `north`
// are net/north/, north.json, north-operator.key and north-issuer.key.

import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { genesisCommand } from '../../../cli/genesis/genesis.ts';
import { openKeyFile, resolvePublicKey } from '../../../cli/shared/key-files.ts';
import { findGenesis } from '../../../cli/shared/network.ts';
import { createParty, signPartyFile } from '../../../cli/shared/party-files.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { readOwnToken } from '../../../daemon/access/local-credentials.ts';
import { loadConfig, type NodeConfig } from '../../../daemon/config.ts';
import { EpochNet, freePort } from './epoch-net.ts';

export class PartyNet extends EpochNet {
  at = (...path: string[]): string => join(this.dir, ...path);

  publicKeyOf = (file: string): string => toHex(resolvePublicKey(this.at(file)));

  issuerOf = (name: string): string => this.publicKeyOf(`${name}-issuer.key`);

  chainId = (): string => toHex(findGenesis({ network: this.at('net/genesis.json') }).genesis.chainId);

  /** The chain is permissioned, so the status needs the token of the node's own commands. */
  protected override headersFor(name: string): Record<string, string> {
    const config = loadConfig(this.at('net', name, 'config.json')) as NodeConfig;
    return { authorization: `Bearer ${readOwnToken(config)}` };
  }

  async generateOfflineKeys(name: string): Promise<void> {
    for (const role of ['operator', 'issuer']) await this.generateKey(`${name}-${role}.key`);
  }

  /** Writes a firm's folder and its signed party file, which names the issuer of the firm `issuerFrom`, or none. */
  async createFirm(name: string, issuerFrom: string | null = name): Promise<void> {
    await this.generateOfflineKeys(name);
    const files = [`${name}-operator.key`, ...(issuerFrom === null ? [] : [`${issuerFrom}-issuer.key`])];
    const keys = await Promise.all(files.map((file) => openKeyFile(this.at(file), undefined)));
    const party = {
      name,
      address: `ws://127.0.0.1:${await freePort()}`,
      ...(issuerFrom === null ? {} : { issuer: this.issuerOf(issuerFrom) }),
    };
    cpSync(await createParty(this.at('net', name), party, keys[0]!.publicKey, null), this.at(`${name}.json`));
    await signPartyFile(this.at(`${name}.json`), ...keys);
  }

  /** Writes net/genesis.json for these firms, with further options of `genesis assemble`. */
  async assemble(names: readonly string[], ...options: string[]): Promise<void> {
    const files = names.map((name) => `${name}.json`);
    await this.ok('genesis', 'assemble', ...files, '--name', 'harbour', '--out', 'net/genesis.json', ...options);
  }

  async accept(name: string): Promise<void> {
    const own = ['--party', this.at('net', name), '--http', `127.0.0.1:${await freePort()}`];
    const line = ['accept', this.at('net/genesis.json'), '--chain', this.chainId(), ...own];
    await genesisCommand().parseAsync(line, { from: 'user' });
  }
}
