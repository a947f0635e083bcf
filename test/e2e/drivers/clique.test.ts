// The commands of docs/applications/leave-clique.md, on a real Clique chain of the last geth that can sign one.
// Suite: release.

import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { keccak_256 } from '@noble/hashes/sha3.js';
import t from 'tap';
import { hex } from '../../../apps/drivers/evm/geth.ts';
import { callRpc } from '../../../apps/drivers/shared/setup.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { EthAccount, funding, transactionHash } from '../../../lab/bench/harness/ethereum.ts';
import { eventually } from '../../support/eventually.ts';
import { freePort } from '../../support/hosts/epoch-net.ts';
import { needs, shortFolder } from '../../support/ledgers/programs.ts';
import { Program } from '../../support/program.ts';

t.setTimeout(0);

const chainId = 70_017;
const [signer, alice] = ['signer', 'alice'].map((name) => new EthAccount(name)) as [EthAccount, EthAccount];
/** Stores 0x0100 in slot 7, and deploys code that adds one to that slot. */
const COUNTER = '0x6101006007556960016007540160075500600052600a6016f3';

/** More accounts than one answer of geth has. */
const crowd = Object.fromEntries(
  Array.from({ length: 300 }, (_, index) => [`0x${`${1_000 + index}`.repeat(10)}`, { balance: '1' }]),
);

/** Waits until the call has a result. A node that starts does not answer yet. */
const resultOf = <Result>(url: string, method: string, ...params: unknown[]) =>
  eventually(`${url} has a result for ${method}`, () => callRpc<Result>(url, method, params).catch(() => null));

async function send(url: string, raw: string) {
  await resultOf(url, 'eth_sendRawTransaction', raw);
  return resultOf<{ contractAddress: string }>(url, 'eth_getTransactionReceipt', transactionHash(raw));
}

t.test('a Clique chain moves with its balances, code and storage', needs('geth-clique'), async (t) => {
  const stops: (() => unknown)[] = [];
  const cwd = shortFolder(t, () => Promise.all(stops.map((stop) => stop())));
  const shell = (script: string) =>
    promisify(execFile)('bash', ['-ec', script], { cwd, env: { ...process.env, SYNOD: projectPath('.') } });
  const forks = 'homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin'.split(' ');
  const config = {
    chainId,
    ...Object.fromEntries(forks.map((fork) => [`${fork}Block`, 0])),
    clique: { period: 1, epoch: 30_000 },
  };
  const extradata = `0x${'00'.repeat(32)}${signer.address.slice(2)}${'00'.repeat(65)}`;
  writeFileSync(
    join(cwd, 'clique.json'),
    JSON.stringify({
      config,
      extradata,
      difficulty: '1',
      gasLimit: '8000000',
      alloc: { ...funding([alice]), ...crowd },
    }),
  );
  writeFileSync(join(cwd, 'key'), hex(keccak_256(Buffer.from('signer'))).slice(2));
  await shell(
    'geth-clique --datadir old init clique.json; geth-clique --datadir old account import --lightkdf --password key key',
  );

  const port = await freePort();
  const flags = `--datadir old --http --http.api eth,debug --http.port ${port} --port 0 --authrpc.port 0 --nodiscover --ipcdisable --cache 64 --mine --miner.etherbase ${signer.address} --unlock ${signer.address} --password key --allow-insecure-unlock`;
  const start = (words: string) => {
    const geth = new Program(words.split(' '), { executable: 'geth-clique', cwd });
    stops.push(() => geth.end());
    return geth;
  };
  const signing = start(flags);
  const fields = { type: 0, chainId, value: 0n, gas: 200_000 } as const;
  const oldUrl = `http://127.0.0.1:${port}`;
  const { contractAddress: counter } = await send(oldUrl, alice.sign({ ...fields, nonce: 0, to: '0x', data: COUNTER }));
  const counting = alice.sign({ ...fields, nonce: 1, to: counter, value: 5n });
  await send(oldUrl, counting);

  const page = readFileSync(projectPath('docs/applications/leave-clique.md'), 'utf8').replaceAll('8600', `${port}`);
  const [copy = '', alloc = '', settings = '', compare = ''] = [...page.matchAll(/```sh\n(.*?)```/gs)].map(
    ([, lines]) => lines,
  );
  await t.rejects(shell(alloc), /lacks the address.*--cache.preimages/, 'the old folder itself is not enough');
  await signing.end('SIGINT');
  await shell(copy);
  start(/^geth-clique (.* --http .*)/m.exec(page)![1]!);
  await resultOf(oldUrl, 'eth_blockNumber');
  await shell(alloc + settings);
  const words = /^synod (dev .*)/m.exec(page)![1]!.replace('$PWD', cwd).split(' ');
  const dev = new Program([...words, '--cache', '64'], { cwd });
  stops.push(() => dev.end('SIGINT'));
  const url = await eventually('`synod dev` names its RPC', () => /^RPC: (\S+)/m.exec(dev.stdout)?.[1]);
  const comparing = compare.replace('http://127.0.0.1:8545', url);
  t.match((await shell(comparing)).stdout, /all 303 accounts have the same/);

  await t.rejects(callRpc(url, 'eth_sendRawTransaction', [counting]), /nonce too low/, 'nothing runs twice');
  await send(url, alice.sign({ ...fields, nonce: 2, to: counter }));
  t.equal(Number(await callRpc(url, 'eth_getStorageAt', [counter, '0x7', 'latest'])), 0x102, 'the contract goes on');
  // The old chain's first block is a new chain that lacks everything since.
  const stale = compare.replace('http://127.0.0.1:8545', oldUrl);
  t.match(await shell(stale).catch((error) => error), {
    code: 1,
    stdout: /differs in: balance, nonce, codeHash, storageHash/,
  });
});
