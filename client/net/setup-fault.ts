// Tells a connection that failed for a wrong setup from one that may succeed at the next attempt.

/** A socket takes no other reason for a close from the node, or the node could pass one off as a finding. */
export const NODE_REASONS: readonly string[] = ['read-refused', 'handshake-chain'];

/** Returns the error code for the reason why a connection has ended. Null if another attempt may help. */
export function setupFaultOf(reason: string | null): 'genesis-mismatch' | 'not-a-node' | null {
  if (reason === 'handshake-chain') return 'genesis-mismatch';
  // Under Node: a server without TLS, such as the HTTP API, or one that answers the upgrade with a page.
  return /EPROTO|wrong version number|Unexpected server response: (2|3|40[0-5])/.test(reason ?? '')
    ? 'not-a-node'
    : null;
}
