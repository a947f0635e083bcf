// Tells the commands about the EVM driver: its port, the checks of its settings and of geth, and the
// settings and greeting of `synod dev --app evm`.
// That network funds the well-known test accounts of Hardhat and Foundry.

import type { DriverSetup } from '../../../hosting/contract/driver.ts';
import { callRpc } from '../shared/setup.ts';
import { FULL_BLOCK_SECONDS } from './backlog.ts';
import { readSettings, requiredDriverVersion } from './genesis.ts';
import { checkGeth } from './geth.ts';

/** Hardhat and Foundry use this phrase for tests, so everybody knows its keys. */
const DEV_PHRASE = `${'test '.repeat(11)}junk`;
export const DEV_KEY = '0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80';
const devAccounts = [
  '0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266',
  '0x70997970C51812dc3A010C7d01b50e0d17dc79C8',
  '0x3C44CdDdB6a900fa2b585dd299e03d12FA4293BC',
  '0x90F79bf6EB2c4f870365E785982E1f101E93b906',
  '0x15d34AAf54267DB7D7c367839AAf71A00a2C6A65',
  '0x9965507D1a55bcC2695C58ba16FB37d819B0A4dc',
  '0x976EA74026E726554dB657fA54763abd0C3a0aa9',
  '0x14dC79964da2C08b23698B3D3cc7Ca32193d9955',
  '0x23618e81E3f5cdF7f54C3d65f7FBc0aBf5B21E8f',
  '0xa0Ee7A142d267C1f36714E4a8F75612F20a79720',
];
const ETHER = 10n ** 18n;

export const evmSetup: DriverSetup = {
  rpcPort: 8545,
  // A faulty primary can shift a block's timestamp by this much.
  parameters: { timeDriftMsMax: 2_000 },
  devSettings: {
    chainId: 1337,
    idleSeconds: 1,
    alloc: Object.fromEntries(devAccounts.map((address) => [address, { balance: String(1_000_000n * ETHER) }])),
  },
  switchable: ['idleSeconds', 'gasLimit', 'feeRecipient', 'forks'],
  checkSettings: readSettings,
  versionOf: (text) => requiredDriverVersion(readSettings(text)),
  // The chain must be able to rest as long as it has worked.
  blockSecondsMax: FULL_BLOCK_SECONDS / 2,
  checkProgram: checkGeth,
  heightAt: async (url) => Number(await callRpc(url, 'eth_blockNumber')),
  welcome(text) {
    const { chainId, alloc } = readSettings(text);
    const funded = Object.entries(alloc).map(
      ([address, { balance }]) => `  ${address}  ${BigInt(balance) / ETHER} ETH`,
    );
    const keys = [`recovery phrase: ${DEV_PHRASE}`, `key of the first: ${DEV_KEY}`, 'Everybody knows these keys.'];
    const isDev = devAccounts[0]!.toLowerCase() in alloc;
    return [`chain id: ${chainId}`, 'funded accounts:', ...funded, ...(isDev ? keys : [])];
  },
};
