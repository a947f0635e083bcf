// Replaces native.ts in a browser ("browser" in package.json).

export { portable as native } from './portable.ts';
