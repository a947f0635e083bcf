// Reads the versions of Node that synod supports from `engines` of package.json. The setup runs before any package is
// installed, so this file parses the range itself. It knows the forms `^1.2.3` and `>=1.2.3`, joined by `||`.

import { readFileSync } from 'node:fs';

/** @type {string} */
export const NODE_RANGE = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8')).engines.node;

/**
 * Returns true if this version of Node, such as `22.5.1`, lies in the range.
 * @param {string} version
 * @returns {boolean}
 */
export function isSupportedNode(version) {
  const [major, minor, patch] = version.split('.').map((part) => Number.parseInt(part, 10));
  return NODE_RANGE.split('||').some((part) => {
    const match = /^(\^|>=)(\d+)\.(\d+)\.(\d+)$/.exec(part.trim());
    if (match === null) throw new Error(`engines.node of package.json has the unknown form "${part.trim()}"`);

    const [majorMin, minorMin, patchMin] = match.slice(2).map(Number);
    if (major !== majorMin) return match[1] === '>=' && major > majorMin;
    return minor > minorMin || (minor === minorMin && patch >= patchMin);
  });
}
