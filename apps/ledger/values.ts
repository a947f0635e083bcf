// [MAP-6] The values that a ledger may store or report: plain JSON of limited size and depth.
// Every member must accept and refuse the same values. `JSON.stringify` alone would change some values silently, and
// would overflow the stack at a depth that differs between hosts. So each check here has a fixed limit, far below any
// stack. `isLocalFault` recognises the errors that still depend on the host, which must never become a refusal.

import { isPlainObjectOrArray } from '../../crypto/exact-json.ts';

export const TOO_LARGE = 'too large';
export const TOO_DEEP = 'too deep';

/**
 * Returns why JSON would change the value, or `TOO_LARGE` or `TOO_DEEP`. Null if it is valid.
 * A field that is undefined counts as absent.
 */
export function findJsonProblem(value: unknown, depthMax: number, charsMax: number): string | null {
  // Shared parts can make a small object stand for a huge text.
  let chars = 0;
  const visit = (part: unknown, depth: number): string | null => {
    chars += typeof part === 'string' ? 1 + part.length : 1;
    if (chars > charsMax) return TOO_LARGE;

    if (part === null || typeof part === 'string' || typeof part === 'boolean') return null;
    if (typeof part === 'number') return Number.isFinite(part) ? null : `${part} is not JSON`;
    if (typeof part !== 'object' || !isPlainObjectOrArray(part))
      return `${Object.prototype.toString.call(part).slice(8, -1)} is not JSON`;
    if (depth === depthMax) return TOO_DEEP;

    const isList = Array.isArray(part);
    if (!isList) for (const name in part) chars += name.length;
    for (const child of isList ? part : Object.values(part)) {
      const flaw = child === undefined && !isList ? null : visit(child, depth + 1);
      if (flaw !== null) return flaw;
    }
    return null;
  };

  return visit(value, 0);
}

const EXHAUSTED =
  /^(Maximum (call stack|BigInt) size exceeded|Invalid string length|Array buffer allocation failed|(Map|Set) maximum size exceeded)$/;

/** [MAP-7] True if another host might not have this error: it comes from the stack, the memory or the system. */
export function isLocalFault(error: unknown, causesLeft = 8): boolean {
  if (!(error instanceof Error) || causesLeft === 0) return false;
  if (error instanceof RangeError && EXHAUSTED.test(error.message)) return true;
  if (error instanceof SyntaxError && error.message.endsWith(': Stack overflow')) return true;
  const isOfSystem = 'syscall' in error || /^(ERR_)?(SQLITE|MEMORY|STRING_TOO|Z_MEM)/.test(Object(error).code);
  return isOfSystem || isLocalFault(error.cause, causesLeft - 1);
}
