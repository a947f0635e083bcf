// Makes the key and the self-signed certificate with which this process serves TLS. Both are made at the start and
// never stored. Node cannot create certificates, so this file writes the few DER values itself.
//
// The certificate identifies nobody, and only carries the key. synod's own handshake proves who is there: each side
// signs the TLS exporter of the connection, which a man in the middle cannot make equal on both sides (NET-1).

import { generateKeyPairSync, sign, X509Certificate } from 'node:crypto';

const INTEGER = 0x02;
const BITS = 0x03;
const OID = 0x06;
const TEXT = 0x0c;
const TIME = 0x17;
const SEQUENCE = 0x30;
const SET = 0x31;

/** One value in DER (X.690), of less than 256 bytes. */
function encodeDer(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const body = Buffer.concat(parts);
  return Buffer.concat([Uint8Array.of(tag, ...(body.length < 128 ? [] : [0x81]), body.length), body]);
}

/**
 * Returns a new Ed25519 key and a self-signed certificate of version 1 (RFC 5280, section 4.1; RFC 8410), both as PEM.
 */
export function makeTlsIdentity(): { readonly key: string; readonly cert: string } {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');

  const ed25519 = encodeDer(SEQUENCE, encodeDer(OID, Uint8Array.of(43, 101, 112)));
  const commonName = encodeDer(
    SEQUENCE,
    encodeDer(OID, Uint8Array.of(85, 4, 3)),
    encodeDer(TEXT, Buffer.from('synod')),
  );
  const name = encodeDer(SEQUENCE, encodeDer(SET, commonName));
  const validity = encodeDer(
    SEQUENCE,
    encodeDer(TIME, Buffer.from('700101000000Z')),
    encodeDer(TIME, Buffer.from('491231235959Z')),
  );
  const key = publicKey.export({ type: 'spki', format: 'der' });

  const body = encodeDer(SEQUENCE, encodeDer(INTEGER, Uint8Array.of(1)), ed25519, name, validity, name, key);
  const certificate = encodeDer(
    SEQUENCE,
    body,
    ed25519,
    encodeDer(BITS, Uint8Array.of(0), sign(null, body, privateKey)),
  );

  return {
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
    cert: new X509Certificate(certificate).toString(),
  };
}
