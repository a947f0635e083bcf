// The fixtures of past releases, which hold the promise of docs/reference/compatibility.md. record.ts writes them.
//
// Each folder has the release's `commit`, the record of its API and layouts (surface.ts), its published proofs, and an
// archive of three stopped networks with their backups and proofs. All keys in it are public.

import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { projectPath } from '../../daemon/process/project-files.ts';

export const fixtureOf = (release: string, file = ''): string =>
  projectPath(`test/fixtures/releases/${release}/${file}`);

/** Returns the versions, the oldest first. */
export const releases = (): string[] =>
  readdirSync(fixtureOf('.')).sort((a, b) => a.localeCompare(b, 'en', { numeric: true }));

/** The releases beside which this build runs, the oldest first. docs/manual/upgrade.md names them. */
export const NEIGHBOURS = ['0.5.1', '0.5.2'] as const;

/** The commit identifies a build. The version does not: the build of 0.5.2 calls itself 0.5.1. */
export const commitOf = (release: string): string => readFileSync(fixtureOf(release, 'commit'), 'utf8').trim();

export const recordOf = <Value>(release: string, name: string): Value =>
  JSON.parse(gunzipSync(readFileSync(fixtureOf(release, `${name}.json.gz`))).toString());

export function unpack(release: string, folder: string): string {
  execFileSync('tar', ['-xzf', fixtureOf(release, 'networks.tar.gz'), '-C', folder, '--no-same-owner']);
  return folder;
}

/** Each has a folder in the archive. Only PBFT's network has a ledger, epochs and grants. */
export const PROTOCOLS = ['pbft', 'raft', 'multi-paxos'] as const;
export const PROOFS = ['first.receipt', 'last.receipt', 'fate.proof', 'value.proof', 'list.proof', 'net.chain'];

export const membersIn = (folder: string): string[] =>
  readdirSync(`${folder}/net`).filter((name) => name.startsWith('node-'));

/** Commands that must succeed in the folder `pbft`, without a running node. */
export const OFFLINE = {
  party: 'genesis assemble a/party.json b/party.json c/party.json --protocol raft --name again --open --out again.json',
  change: 'change show waiting.json --network net/genesis.json --epochs net.epochs',
  key: 'keys decrypt issuer.key --passphrase-file passphrase',
  node: 'node repair net/node-0',
  ledger:
    'app check ledger.mjs --blocks 1 --replay net.chain --certified backup/data/app-certified.json --network net/genesis.json',
  restore: 'restore backup --to restored --new-key',
};
