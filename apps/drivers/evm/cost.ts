// Measures how long this host's geth needs for the worst block.
//
// Gas only estimates time. Of all precompiles and the slow opcodes, two cost the most for their gas: the check of a KZG
// proof (EIP-4844), and ecrecover in a geth that was built without C. Each runs here in a loop until its gas is gone.

import { sha256 } from '../../../hosting/contract/driver.ts';
import { type Geth, toHexQuantity } from './geth.ts';

/** The generator of BLS12-381, and the x of secp256k1's. */
const G1 = '97f1d3a73197d7942695638c4fa9ac0fc3688c4f9774b905a14e3a3f171bac586c55e83ff97a1aeffb3af00adb22c6bb';
const X = '79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798';
const versioned = `01${sha256(Buffer.from(G1, 'hex')).toString('hex', 1)}`;

/** Returns code that copies its input, and then calls the precompile with it for ever. The KZG proof is wrong. */
const precompileLoopCode = (precompile: string) => `0x365f5f375b5f5f365f60${precompile}61c350fa50600456`;
export const HEAVIEST = [
  { code: precompileLoopCode('0a'), input: `0x${versioned}${'3a'.repeat(32)}${'2b'.repeat(32)}${G1}${G1}` },
  { code: precompileLoopCode('01'), input: `0x${'3a'.repeat(32)}${'1b'.padStart(64, '0')}${X}${'2b'.repeat(32)}` },
];

const TRIAL_GAS = 1_000_000;
/** The fastest try counts. The first one also loads geth's tables. */
const TRIES = 4;
/** geth executes each block twice: to build it, and to import it. */
const EXECUTIONS = 2;

export async function measureWorstBlockSeconds(geth: Geth, gasLimit: number): Promise<number> {
  const to = `0x${'ee'.repeat(20)}`;
  let worstMs = 0;
  for (const { code, input } of HEAVIEST) {
    let ms = Number.POSITIVE_INFINITY;
    for (let tries = 0; tries < TRIES; tries++) {
      const began = performance.now();
      // The call ends in an error when its gas is gone.
      await geth('eth_call', { to, input, gas: toHexQuantity(TRIAL_GAS) }, 'latest', { [to]: { code } }).catch(
        () => null,
      );
      ms = Math.min(ms, performance.now() - began);
    }
    worstMs = Math.max(worstMs, ms);
  }
  return (EXECUTIONS * worstMs * gasLimit) / TRIAL_GAS / 1_000;
}
