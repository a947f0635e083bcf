// Replaces native.ts in a browser, which has neither node:crypto nor libsodium. Bundlers make the swap, by the field
// "browser" in package.json. The portable implementation is slower, and gives the same results.

export { portable as native } from './portable.ts';
