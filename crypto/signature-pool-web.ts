// Replaces signature-pool.ts in a browser, where most pages cannot share memory with a thread. Bundlers make the swap,
// by the field "browser" in package.json. The caller's thread verifies every signature, with the same results.

import { portable } from './portable.ts';
import type { SignatureCheck, SignatureJob } from './provider.ts';

export const THREADS_MAX: number = 0;

export const startSignatureJob = (checks: readonly SignatureCheck[]): SignatureJob => ({
  isValid: (position) => portable.verify(...checks[position]!),
  cancel: () => {},
});
