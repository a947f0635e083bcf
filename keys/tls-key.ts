// Checks the key of the HTTP API's certificate. Only this folder may open a private key.

import { createPrivateKey, type X509Certificate } from 'node:crypto';

/** True if this key belongs to the certificate. Throws unless the text is an unencrypted private key in PEM format. */
export const isKeyOfCertificate = (pem: string, certificate: X509Certificate): boolean =>
  certificate.checkPrivateKey(createPrivateKey(pem));
