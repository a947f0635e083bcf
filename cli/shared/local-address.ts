// Says where the node of a folder listens, and which key must answer there. No epoch has this for an observer.

import { fromHex } from '../../crypto/bytes.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { tryInspectKeyFile } from './key-files.ts';
import { localUrl } from './network.ts';

/** The key is undefined if its file cannot be read. */
export function localAddressOf(config: NodeConfig): { url: string; publicKey: Uint8Array | undefined } {
  const stated = tryInspectKeyFile(config.key);
  return { url: localUrl(config), publicKey: stated && fromHex(stated.publicKey) };
}
