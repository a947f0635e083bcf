// Replaces encrypt.ts in a browser ("browser" in package.json). WebCrypto has neither scrypt nor ChaCha20-Poly1305, so
// every encrypted key file is refused there. A page can still use a key file that is not encrypted.

export const decryptEnvelope = async () => ({ refused: 'decrypt-needs-node' });
