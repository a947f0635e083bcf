// Replaces encrypt.ts in a browser ("browser" in package.json). WebCrypto has neither scrypt nor ChaCha20-Poly1305.

export const open = async () => ({ refused: 'decrypt-needs-node' });
