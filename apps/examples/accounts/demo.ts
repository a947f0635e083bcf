// `npm run accounts`: starts the ledger on four replicas, pays Alice, proves her balance, and serves a page until
// Ctrl-C. The part to copy is the use of `LedgerClient` in the middle. The rest starts a temporary network with `synod
// init` and `synod dev`, and bundles the SDK for page.html, which verifies the same balances in a browser.

import { spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buildSync } from 'esbuild';
import { LedgerClient, verifyValueProof } from 'synod';
import { findNetwork } from '../../../cli/shared/network.ts';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { modulePath, projectPath } from '../../../daemon/process/project-files.ts';
import { installSignalHandlers } from '../../../daemon/process/signals.ts';
import type Accounts from './ledger.ts';
import { users } from './users.ts';

installSignalHandlers({ hold: false });
const synod = modulePath('cli/main.ts');
const directory = mkdtempSync(join(tmpdir(), 'synod-accounts-'));
const network = join(directory, 'net');
const init = ['init', network, '--unencrypted', '--base-port', String(await findFreePortRange('127.0.0.1', 8))];
spawnSync(process.execPath, [NO_DEBUGGER, synod, ...init, '--param', 'viewTimeoutMs=5000'], {
  stdio: ['ignore', 'ignore', 'inherit'],
});
const dev = spawn(
  process.execPath,
  [NO_DEBUGGER, synod, 'dev', '--network', network, '--app', modulePath('apps/examples/accounts/ledger.ts')],
  { stdio: ['ignore', 'ignore', 'inherit'] },
);
for (const event of ['SIGINT', 'SIGTERM', 'exit']) process.on(event, () => dev.kill());
dev.on('exit', (code) => {
  rmSync(directory, { recursive: true });
  process.exit(code ?? 1);
});

const genesis = readFileSync(join(network, 'genesis.json'));
const url = findNetwork({ network }).replicas[0]!.http!; // `init` gives every replica an HTTP API
const ledger = new LedgerClient<Accounts>({ genesis, url, timeoutMs: 120_000 });

const paid = await ledger.as(users.bank).send({ to: users.alice.id, amount: 5 });
const { proof } = await ledger.value(users.alice.id);
const { value, height } = verifyValueProof(proof, genesis, users.alice.id);
console.log(`Alice has ${value} at height ${height}: the payment is ${paid.status}, and both facts are proved.`);

const accounts = { Alice: users.alice.id, Bob: users.bob.id, Bank: users.bank.id };
const sdk = buildSync({
  entryPoints: [modulePath('client/index.ts')],
  bundle: true,
  format: 'esm',
  write: false,
});
type Reply = [type: string, body: string | Uint8Array];
const files = new Map<string, Reply>([
  ['/', ['text/html', readFileSync(projectPath('apps/examples/accounts/page.html'))]],
  ['/synod.js', ['text/javascript', sdk.outputFiles[0]!.contents]],
  ['/genesis.json', ['application/json', genesis]],
  ['/demo.json', ['application/json', JSON.stringify({ url, accounts })]],
]);

// The page has its own origin, and talks to one node.
const server = createServer(({ url = '' }, response) => {
  const [type = 'text/plain', body] = files.get(url) ?? [];
  response.writeHead(body ? 200 : 404, { 'content-type': type }).end(body);
});
server.listen(0, '127.0.0.1', () => {
  const { port } = server.address() as AddressInfo;
  console.log(
    `Open http://127.0.0.1:${port} to check the balances in your browser, or ${url}/#explorer for the blocks.`,
  );
});
