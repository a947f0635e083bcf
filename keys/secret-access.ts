// Announces that this process is about to read or write a key file, or to read a passphrase.
// The program `synod` then closes its debugger (KEY-6). A program that only uses the SDK has no listener.

let listener: (() => void) | undefined;

/** Sets the one function that runs before each access to a secret. */
export function beforeSecretAccess(callback: () => void): void {
  listener = callback;
}

/** [KEY-6] Call this before a key file or a passphrase is read or written. */
export function announceSecretAccess(): void {
  listener?.();
}
