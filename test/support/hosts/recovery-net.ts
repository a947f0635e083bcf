// A network of processes, with the steps of a recovery from docs/manual/recover.md.

import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeKeyFile } from '../../../cli/shared/key-files.ts';
import { createSignState } from '../../../cli/shared/network-files.ts';
import { readGenesis } from '../../../client/genesis.ts';
import { native } from '../../../crypto/native.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { isByzantine, protocols } from '../../../protocol/base/modes.ts';
import { eventually } from '../eventually.ts';
import type { Run } from '../program.ts';
import { EpochNet, GENESIS } from './epoch-net.ts';

export const crashProtocols = protocols.filter((protocol) => !isByzantine(protocol));
export const namesOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `node-${i}`);

export class RecoveryNet extends EpochNet {
  path = (...parts: string[]): string => join(this.dir, ...parts);

  keyOf = (name: string): string => join('net', name, String(this.config(name).key));

  configure(name: string, more: object): void {
    writeFileSync(this.path('net', name, 'config.json'), JSON.stringify({ ...this.config(name), ...more }));
  }

  /** Submits one transaction to this node. True if it is acknowledged in time. */
  async tryWrite(name: string, timeoutMs = 5_000): Promise<boolean> {
    const request = { method: 'POST', body: 'one', headers: { 'content-type': 'application/octet-stream' } };
    const url = `${this.api(name)}/v1/transactions?receipts=none&timeout=${timeoutMs}`;
    const response = await fetch(url, request).catch(() => null);
    await response?.arrayBuffer().catch(() => null);
    return response?.status === 200;
  }

  /** Orders at least this many blocks through the node, and returns its height. */
  async write(name: string, count = 1): Promise<number> {
    for (let i = 0; i < count; i++) await eventually(`${name} acknowledges a write`, () => this.tryWrite(name));
    return (await eventually(`${name} answers`, () => this.status(name))).height;
  }

  /** Waits until the node has ended by itself. */
  exitOf = (name: string): Promise<Run> => eventually(`${name} ends by itself`, () => this.nodes.get(name)!.ended);

  /** Moves the node's folder to `net/old-NAME`, and makes an empty one with a new key. */
  async replaceHost(name: string): Promise<void> {
    const config = { ...this.config(name), key: 'new.key', genesis: 'genesis.json' };
    const document = readFileSync(this.path('net/genesis.json'));
    rmSync(this.path('net', `old-${name}`), { recursive: true, force: true });
    renameSync(this.path('net', name), this.path('net', `old-${name}`));
    mkdirSync(this.path('net', name));
    writeFileSync(this.path('net', name, 'genesis.json'), document);
    writeFileSync(this.path('net', name, 'config.json'), JSON.stringify(config));

    const secret = SecretKey.generate();
    await writeKeyFile(this.path('net', name, 'new.key'), secret, null);
    await createSignState(this.path('net', name, 'new.key.sign-state'), secret, readGenesis(native, document));
  }

  /** Puts the folder back that `replaceHost` has moved. */
  returnHost(name: string): void {
    rmSync(this.path('net', name), { recursive: true });
    renameSync(this.path('net', `old-${name}`), this.path('net', name));
  }

  freeze = (name: string): Promise<Run> =>
    this.ok('recover', 'freeze', `net/${name}`, '--out', `${name}.memory`, '--overwrite');

  /** Writes `recovery.json` from the frozen nodes' files, signed by the new keys and these operators. Returns the plan. */
  async signRecovery(
    frozen: readonly string[],
    rekeyed: readonly string[],
    by: readonly string[],
    keyOf = this.keyOf,
  ): Promise<string> {
    const memories = frozen.map((name) => `${name}.memory`);
    const keys = rekeyed.flatMap((name) => ['--key', `${name}=${keyOf(name)}`]);
    const out = ['--force', '--out', 'recovery.json', '--overwrite'];
    const { stdout, stderr } = await this.synod('recover', 'draft', ...memories, ...keys, ...GENESIS, ...out);
    if (!stdout.includes('the hash of this recovery')) throw new Error(`no recovery was drafted: ${stdout}${stderr}`);

    for (const name of rekeyed)
      await this.ok('change', 'member', 'promote', 'recovery.json', '--key', keyOf(name), '--at', '0');
    await this.sign(
      'recovery.json',
      by.map((name) => `net/operators/${name}.key`),
    );
    return stdout;
  }

  accept = (name: string): Promise<Run> => this.ok('recover', 'accept', 'recovery.json', '--network', `net/${name}`);

  /** Like `accept`, but returns a refusal too. */
  tryAccept = (name: string, ...more: string[]): Promise<Run> =>
    this.synod('recover', 'accept', 'recovery.json', '--network', `net/${name}`, ...more);

  /** Gives these nodes their own copies of the genesis document, so that each accepts a recovery for itself alone. */
  separateHosts(names: readonly string[]): void {
    for (const name of names) {
      writeFileSync(this.path('net', name, 'genesis.json'), readFileSync(this.path('net/genesis.json')));
      this.configure(name, { genesis: 'genesis.json' });
    }
  }
}
