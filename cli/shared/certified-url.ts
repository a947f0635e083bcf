// Finds the URL under which other programs can call a node's HTTP API. With TLS, the config's own address rarely is
// that URL: the node listens on 0.0.0.0, and its certificate has only a public name.

import { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { httpListenersOf } from '../../daemon/access/roles.ts';
import { fileBytesMax, type NodeConfig } from '../../daemon/config.ts';
import { isLoopback, isOwnAddress } from './addresses.ts';
import { readTextFile } from './input-files.ts';
import { formatUrlHost } from './options.ts';
import { portOf } from './values.ts';

/** Returns null if the config has no certificate, or if that file is unusable. */
export function readOwnCertificate({ http }: NodeConfig): X509Certificate | null {
  try {
    return http?.tls ? new X509Certificate(readTextFile(http.tls.certFile, fileBytesMax)) : null;
  } catch {
    return null;
  }
}

/**
 * Returns this origin of the config with a host that the certificate covers, and that the node answers for (HTTP-1).
 * Null if there is no such host. A URL without TLS stays as it is.
 */
export function findCertifiedUrl(config: NodeConfig, configured: string): string | null {
  const url = new URL(configured);
  if (url.protocol !== 'https:' || config.http === null) return configured;

  const certificate = readOwnCertificate(config);
  const port = portOf(url);
  const listener = httpListenersOf(config.http).find((each) => each.port === port);
  if (certificate === null || listener === undefined) return null;

  const isCovered = (host: string) => (isIP(host) ? certificate.checkIP(host) : certificate.checkHost(host));
  const host = listHosts(listener.host, config.http.names ?? [], certificate).find(isCovered);
  return host === undefined ? null : `https://${formatUrlHost(host)}:${port}`;
}

/** Returns the hosts under which a listener may be reached, the most useful first. */
function listHosts(listening: string, names: readonly string[], certificate: X509Certificate): string[] {
  if (isLoopback(listening)) return [listening, 'localhost', ...names];
  if (listening !== '0.0.0.0' && listening !== '::') return [listening, ...names];

  const addresses = [...(certificate.subjectAltName ?? '').matchAll(/(?:^|, )IP Address:([\w.:]+)/g)]
    .map(([, address = '']) => address)
    .filter((address) => isIP(address) !== 0);

  // An address that this machine lacks may be that of a NAT, but also that of another node with the same certificate.
  const own = addresses.filter((address) => isOwnAddress(address) && !isLoopback(address));
  return [...names, ...own, '127.0.0.1', 'localhost', ...addresses];
}
