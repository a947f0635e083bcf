// Decides who may call a driver's RPC, over HTTP or a WebSocket.
//
// The RPC shows every block, and submits under the node's key. So on a permissioned chain a caller needs a secret from
// `--rpc-secret-file`, unless the operator has given `--rpc-open`. The node's tokens cannot serve, because the driver's
// user may not read the node's files.
//
// Clients differ in what they can send, so the secret has three places. A wallet and a browser's WebSocket can set only
// the URL, and CometBFT's own client sends the URL's password:
//   Authorization: Bearer SECRET      http://user:SECRET@host/      http://host/SECRET
//
// Without either option, the RPC is open until the chain gets an issuer, and then serves nobody. The driver still
// executes blocks, so a missing option never costs the network a member.
// Example: a user subscribes to new blocks of an open chain, and block 70 is the first of an epoch with an issuer. The
// node says so before it sends that block, and the gate ends the user's connection.

import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { type LocalOptions, readRpcSecrets, sha256 } from '../../../hosting/contract/driver.ts';
import type { AppNode } from '../../ledger/index.ts';

/** Not `Basic`, because a browser would ask for a password, and then send it for any page. */
export const SECRET_CHALLENGE = { 'www-authenticate': 'Bearer' };

const SECRET_WRONG = `send this RPC's secret as "Authorization: Bearer SECRET", as the URL's password, or as the path /SECRET\n`;
const SECRET_UNSET =
  'the chain is permissioned, so this RPC serves nobody until the driver gets --rpc-secret-file FILE, or --rpc-open\n';

/** Secrets are compared by their hashes, so the time of a comparison says nothing about a secret. */
const hashOf = (secret: string): string => sha256(secret).toString('hex');

export class RpcGate {
  readonly #hashes: ReadonlySet<string>;
  /** The connections that were admitted without a secret. Null if every caller needs one. */
  #anonymous: Set<Socket> | null;

  /** @throws if the file of secrets is unusable */
  constructor(options: LocalOptions, node: AppNode) {
    this.#hashes = new Set(readRpcSecrets(options).map(hashOf));
    this.#anonymous = this.#hashes.size === 0 ? new Set() : null;
    if (this.#anonymous !== null && !options.isOpen) node.onPermissioned?.(() => this.#close());
  }

  /** [DRV-35] Returns null if the request may pass, or else the reason. Removes a secret from the request's path. */
  admit(request: IncomingMessage): string | null {
    const { socket, url = '', headers } = request;
    const anonymous = this.#anonymous;
    if (anonymous !== null) {
      if (!anonymous.has(socket)) anonymous.add(socket.once('close', () => anonymous.delete(socket)));
      return null;
    }

    const [, first = '', rest = ''] = /^\/([^/?]*)\/?(.*)$/s.exec(url) ?? [];
    if (this.#hashes.has(hashOf(first))) {
      request.url = `/${rest}`;
      return null;
    }

    if (this.#hashes.has(hashOf(parseAuthorization(headers.authorization)))) return null;
    return this.#hashes.size === 0 ? SECRET_UNSET : SECRET_WRONG;
  }

  #close(): void {
    for (const socket of this.#anonymous ?? []) socket.destroy();
    this.#anonymous = null;
    process.stderr.write(SECRET_UNSET);
  }
}

/** Returns a bearer token, or the password of basic authentication. */
function parseAuthorization(header = ''): string {
  const [, scheme = '', value = ''] = /^(Bearer|Basic) +(\S+)$/i.exec(header) ?? [];
  return scheme.toLowerCase() === 'basic' ? `${Buffer.from(value, 'base64')}`.replace(/^[^:]*:/, '') : value;
}
