// Carries the state of a geth chain over to a new network of synod (docs/applications/leave-clique.md). It needs only Node.
//
//   node carry.mjs alloc OLD OUT     writes a genesis file with all accounts of the geth at the URL OLD
//   node carry.mjs compare OLD NEW   holds the first block of the new chain against the old geth's last block
//
// The old geth has hashes of each account's code and storage in its trie. The new geth computes them again from the
// genesis file, so equal hashes show that no byte and no storage slot is lost.

import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { json } from 'node:stream/consumers';

const USAGE = 'Usage: node carry.mjs alloc OLD_URL OUT, or: node carry.mjs compare OLD_URL NEW_URL';
const NO_PREIMAGES = 'import the chain into a new folder with --cache.preimages, and start geth on that folder';
/** The most that geth returns. */
const PAGE = 256;
const LOOPBACK = /^(localhost|\[::1\]|127\.\d+\.\d+\.\d+)$/;
/** `fetch` and the global agents may use a proxy of the environment. */
const clients = new Map(
  Object.entries({ 'http:': http, 'https:': https }).map(([scheme, { request, Agent }]) => [
    scheme,
    { request, agent: new Agent({ keepAlive: true }) },
  ]),
);

/** Calls geth, and follows no redirect. The URL may have a password, so an error names only its origin. */
async function call(url, method, ...params) {
  const target = URL.canParse(url) ? new URL(url) : null;
  if (!clients.has(target?.protocol)) throw new Error('give each URL as http://HOST:PORT or https://HOST:PORT');
  const { origin, protocol, hostname, username, password } = target;
  const isReadable = (username || password) && protocol === 'http:' && !LOOPBACK.test(hostname);
  if (isReadable) throw new Error(`${origin}: the network could read the password; use https://`);

  const { request, agent } = clients.get(protocol);
  const sent = request(target, { method: 'POST', headers: { 'content-type': 'application/json' }, agent });
  const [answer] = await once(sent.end(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })), 'response');
  if (answer.statusCode !== 200) {
    answer.resume();
    throw new Error(`${origin}: ${method}: status ${answer.statusCode}; give the address of the RPC itself`);
  }

  const { result, error } = await json(answer);
  if (error !== undefined) throw new Error(`${origin}: ${method}: ${error.message}`);
  return result;
}

/** Yields the accounts at the last block, in the order of their hashes, which is the same at every node. */
async function* accountsAt(url) {
  const block = await call(url, 'eth_blockNumber');
  console.log(`the old chain ends at block ${Number(block)}`);
  for (let start = ''; start !== undefined;) {
    const from = `0x${Buffer.from(start, 'base64').toString('hex')}`;
    const { accounts, next } = await call(url, 'debug_accountRange', block, from, PAGE, false, false, true);
    for (const account of Object.values(accounts)) {
      if (account.address === undefined) throw new Error(`geth lacks the address of ${account.key}: ${NO_PREIMAGES}`);
      if (!Number.isSafeInteger(account.nonce)) throw new Error(`the nonce of ${account.address} is too large`);
      yield { ...account, nonce: String(account.nonce) };
    }
    start = next;
  }
}

async function alloc(oldUrl, out) {
  const accounts = {};
  for await (const { address, balance, nonce, code, storage = {} } of accountsAt(oldUrl)) {
    const slots = Object.entries(storage).map(([slot, value]) => [slot, `0x${value.padStart(64, '0')}`]);
    accounts[address] = { balance, nonce, code, storage: Object.fromEntries(slots) };
  }
  const text = `${JSON.stringify({ alloc: accounts })}\n`;
  writeFileSync(out, text, { flag: 'wx' });
  console.log(
    `${Object.keys(accounts).length} accounts; "genesisSha256": "${createHash('sha256').update(text).digest('hex')}"`,
  );
}

async function compare(oldUrl, newUrl) {
  let count = 0;
  let differing = 0;
  for await (const { address, balance, nonce, codeHash, root } of accountsAt(oldUrl)) {
    const result = await call(newUrl, 'eth_getProof', address, [], '0x0');
    const old = { balance, nonce, codeHash, storageHash: root };
    const fields = Object.keys(old).filter((field) => BigInt(old[field]) !== BigInt(result[field]));
    if (fields.length > 0) console.log(`${address} differs in: ${fields.join(', ')}`);
    count += 1;
    if (fields.length > 0) differing += 1;
  }
  if (count === 0 || differing > 0) throw new Error(`${differing} of ${count} accounts differ`);
  console.log(`all ${count} accounts have the same balance, nonce, code and storage`);
}

const [command, ...args] = process.argv.slice(2);
const run = new Map(Object.entries({ alloc, compare })).get(command);
if (run === undefined || args.length !== 2 || (run === alloc && args[1].includes('://'))) {
  console.error(USAGE);
  process.exitCode = 2;
} else {
  await run(...args).catch((error) => {
    console.error(error.message);
    process.exitCode = 1;
  });
}
