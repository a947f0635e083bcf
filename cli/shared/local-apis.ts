// [AUTH-18] Tells whether the HTTP port that a config names on this machine belongs to that config's node.
//
// While a node is stopped, any local program can take its port, and wait for a command with a token. So the server must
// prove itself before it gets a token from a file:
//   - With TLS, it shows the certificate of the config's own file, or one that any client would accept. The name and
//     the dates of the config's certificate do not count, because the certificate usually has only a public name.
//   - Without TLS, the node answers a handshake with its replica key at its other port. A node can run without
//     its HTTP ports, so the URL of that handshake names the HTTP port, and a node that lacks the port refuses.
//
// The node's own token is valid only while the node holds its ports, so over plain HTTP it needs no such proof.

import { QueryConnection } from '../../client/net/conversation.ts';
import { ANSWER_MS_MAX } from '../../client/net/deadline.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { loadGenesis, type NodeConfig } from '../../daemon/config.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { isOwnAddress } from './addresses.ts';
import { findCertifiedUrl, readOwnCertificate } from './certified-url.ts';
import { unwrapOrThrow } from './errors.ts';
import { tryInspectKeyFile } from './key-files.ts';

export class LocalNode {
  readonly #config: NodeConfig;
  readonly #genesisFile: string;
  /** The port of `listen`. */
  readonly #url: string;
  /** By URL. Requests that run side by side share one handshake. */
  readonly #handshakes = new Map<string, Promise<boolean>>();

  constructor(config: NodeConfig, genesisFile: string, url: string) {
    this.#config = config;
    this.#genesisFile = genesisFile;
    this.#url = url;
  }

  get config(): NodeConfig {
    return this.#config;
  }

  /** Returns the SHA-256 fingerprint of the config's certificate, or null if that file is unusable. */
  readFingerprint(): string | null {
    return readOwnCertificate(this.#config)?.fingerprint256 ?? null;
  }

  /** Returns the URL that `synod node token create` prints for this origin of the config. */
  findCertifiedUrl(origin: string): string | null {
    return findCertifiedUrl(this.#config, origin);
  }

  /** True if the node proves its key now. */
  isRunning(signal: AbortSignal): Promise<boolean> {
    return this.#shareHandshake(this.#url, signal);
  }

  /** True if the node proves its key now, and listens on the port of this HTTP URL. */
  holdsPortOf(httpUrl: string, signal: AbortSignal): Promise<boolean> {
    const { port, protocol } = new URL(httpUrl);
    return this.#shareHandshake(`${this.#url}/?holds=${port || (protocol === 'https:' ? 443 : 80)}`, signal);
  }

  #shareHandshake(url: string, signal: AbortSignal): Promise<boolean> {
    const handshake =
      this.#handshakes.get(url) ?? this.#tryHandshake(url, signal).finally(() => this.#handshakes.delete(url));
    this.#handshakes.set(url, handshake);
    return handshake;
  }

  async #tryHandshake(url: string, signal: AbortSignal): Promise<boolean> {
    const { genesis } = unwrapOrThrow(loadGenesis(native, this.#genesisFile));
    const epochs = new EpochChain({ genesis, crypto: native });
    const options = { url, epochs, crypto: native, openSocket: openWebSocket, timeoutMs: ANSWER_MS_MAX };

    for (const expected of this.#listKeys(epochs)) {
      const connection = new QueryConnection({ ...options, expected, signal });
      await connection.ready;
      const isProved = connection.isOpen;
      connection.end();
      if (isProved) return true;
    }
    return false;
  }

  /** A user who cannot read the node's key files knows only the key of the genesis document. */
  #listKeys({ last: { members } }: EpochChain): Bytes[] {
    const { key, nextKey, member } = this.#config;
    const stated = [key, nextKey].flatMap((file) => (file && tryInspectKeyFile(file)?.publicKey) || []);
    if (stated.length > 0) return stated.flatMap((hex) => fromHex(hex) ?? []);
    return members.filter(({ name }) => name === member).map(({ publicKey }) => publicKey);
  }
}

/** True if the URL has the origin of this API of a config, and that origin is an address of this machine. */
export function isAtLocalApi(url: string, api: string | null): boolean {
  if (api === null || !URL.canParse(api) || !URL.canParse(url)) return false;
  const { hostname, origin } = new URL(api);
  return origin === new URL(url).origin && isOwnAddress(hostname.replace(/^\[|\]$/g, ''));
}
