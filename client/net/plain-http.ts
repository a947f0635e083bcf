// [AUTH-17] Says where a token would be readable on the network. The SDK, the commands and the page share this rule.

/** The URL parser has already rewritten every other spelling of these addresses. No name is looked up. */
const LOOPBACK_HOST = /^(localhost|\[::1\]|127\.\d+\.\d+\.\d+)$/;

export function isPlainBeyondLoopback(url: string): boolean {
  const { protocol, hostname } = new URL(url);
  return protocol === 'http:' && !LOOPBACK_HOST.test(hostname);
}
