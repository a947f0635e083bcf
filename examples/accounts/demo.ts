// `npm run accounts`: starts the ledger on four replicas, pays Alice, proves her balance, and serves a page until Ctrl-C.

import { spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buildSync } from 'esbuild';
import { chainIdOf, connect, provenValue, proveValue } from 'synod';
import { findNetwork } from '../../cli/shared/network.ts';
import { freePortRange } from '../../cli/shared/ports.ts';
import { modulePath, projectPath } from '../../daemon/own-files.ts';
import { NO_DEBUGGER, takeSignals } from '../../daemon/signals.ts';
import type { Account } from './ledger.ts';
import { users } from './users.ts';

takeSignals({ hold: false });
const synod = modulePath('cli/main.ts');
const directory = mkdtempSync(join(tmpdir(), 'synod-accounts-'));
const network = join(directory, 'net');
const init = ['init', network, '--unsealed', '--base-port', String(await freePortRange('127.0.0.1', 8))];
spawnSync(process.execPath, [NO_DEBUGGER, synod, ...init, '--param', 'viewTimeoutMs=5000'], {
  stdio: ['ignore', 'ignore', 'inherit'],
});
const dev = spawn(
  process.execPath,
  [NO_DEBUGGER, synod, 'dev', '--dir', network, '--app', modulePath('examples/accounts/ledger.ts')],
  { stdio: ['ignore', 'ignore', 'inherit'] },
);
for (const event of ['SIGINT', 'SIGTERM', 'exit']) process.on(event, () => dev.kill());
dev.on('exit', (code) => {
  rmSync(directory, { recursive: true });
  process.exit(code ?? 1);
});

const genesis = readFileSync(join(network, 'genesis.json'));
const { replicas } = findNetwork({ network });
const urls = replicas.flatMap(({ http }) => http ?? []);
const client = await connect({
  genesis,
  replicas: replicas.map(({ name, url }) => ({ name, url })),
  key: randomBytes(32),
  options: { connectTimeoutMs: 120_000 },
});
let nonce = 0;
let height = 0;

async function pay(to: string): Promise<void> {
  const receipt = await client.submit(users.bank.sign(chainIdOf(genesis), { to, amount: 5, nonce: nonce++ }));
  height = Math.max(height, receipt.height);
}

await pay(users.alice.id);
const proof = await proveValue({ genesis, urls, key: users.alice.id, height });
const proven = provenValue<Account>(proof, genesis, users.alice.id);
console.log(
  `Alice has ${proven.value?.balance} at height ${proven.height}, checked offline from ${proof.length} bytes.`,
);

const accounts = { Alice: users.alice.id, Bob: users.bob.id, Bank: users.bank.id };
const sdk = buildSync({
  entryPoints: [modulePath('client/ledger/proven-value.ts')],
  bundle: true,
  format: 'esm',
  write: false,
});
type Reply = [type: string, body: string | Uint8Array];
const files = new Map<string, Reply>([
  ['/', ['text/html', readFileSync(projectPath('examples/accounts/page.html'))]],
  ['/synod.js', ['text/javascript', sdk.outputFiles[0]!.contents]],
  ['/genesis.json', ['application/json', genesis]],
  ['/accounts.json', ['application/json', JSON.stringify(accounts)]],
]);

async function reply({ url = '', method, headers }: IncomingMessage): Promise<Reply | undefined> {
  const key = Object.values(accounts).find((id) => url === `/accounts/${id}`);
  if (key === undefined) return files.get(url);
  if (method === 'POST' && headers.origin === origin()) await pay(key);
  return ['application/json', await proveValue({ genesis, urls, key, height })];
}

const origin = () => `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
const server = createServer((request, response) => {
  reply(request).then(
    (found) => response.writeHead(found ? 200 : 404, { 'content-type': found?.[0] ?? 'text/plain' }).end(found?.[1]),
    (error) => response.writeHead(502).end(String(error)),
  );
});
server.listen(0, '127.0.0.1', () => console.log(`Open ${origin()} to check the balances in your browser.`));
