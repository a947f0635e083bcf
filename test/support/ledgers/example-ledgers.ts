// Builds the ledgers of docs/manual/own-ledger.md with the lesson's commands, and signs their users' payments.

import { spawnSync } from 'node:child_process';
import { createPrivateKey, sign } from 'node:crypto';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { Program } from '../program.ts';
import { needs } from './programs.ts';

const FOLDER = 'apps/examples/own-ledger';
export const BUILDS = ['go -C go generate && go -C go build', 'mvn -q -f java package'] as const;
export const GO_ENVIRONMENT = { CGO_ENABLED: '0', GOFLAGS: '-buildvcs=false' } as const;

export const python: string | undefined = ['python3', '/usr/bin/python3'].find(
  (name) => spawnSync(name, ['-c', 'import cryptography']).status === 0,
);
export const languages = ['python', 'go', 'java'] as const;
/** The command of each ledger, for a shell in the folder that `buildLedgers` returns. */
export const LEDGERS = {
  python: `${python} python/ledger.py`,
  go: 'go/ledger',
  java: "java --enable-native-access=ALL-UNNAMED -cp 'java/target/*' Ledger",
} as const;

/** The value of tap's option `skip`. */
export const whyNoLedgers: string | false =
  needs('go').skip || needs('mvn').skip || (!python && 'python3 with cryptography is not on the PATH');

/**
 * Builds a copy of the example below `root`, and returns the copy's folder. The builds need their registries.
 * To save the builds, SYNOD_BUILT_LEDGERS can name the folder of an example that is built already.
 */
export async function buildLedgers(root: string): Promise<string> {
  const cwd = join(root, FOLDER);
  const built = process.env.SYNOD_BUILT_LEDGERS;
  const isSource = (path: string) =>
    !/\/own-ledger\/(net|observer|\.venv|accounts|java\/target|\w+\.(key|db))/.test(path);
  for (const path of [FOLDER, 'docs/reference/openapi.json'])
    cpSync(projectPath(path), join(root, path), { recursive: true, filter: isSource });

  if (built) {
    for (const path of ['go/api', 'go/ledger', 'java/target'])
      cpSync(join(built, path), join(cwd, path), { recursive: true });
    return cwd;
  }

  const builds = BUILDS.map(async (command) => {
    const build = new Program(['-c', command], { executable: 'sh', cwd, env: GO_ENVIRONMENT });
    const { code, stdout, stderr } = await build.ended;
    if (code !== 0) throw new Error(`${command}: ${stdout}${stderr}`);
  });
  await Promise.all(builds);
  return cwd;
}

/** Returns a payment such as `alice 1 bob 5`, signed for this ledger with a key that `wallet.py open` has written. */
export function signPayment(folder: string, signer: string, payment: string, ledger = 'own-ledger'): string {
  const seed = readFileSync(join(folder, `${signer}.key`));
  const der = Buffer.concat([Buffer.from('302e020100300506032b657004220420', 'hex'), seed]); // RFC 8410
  const key = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
  return `${payment} ${sign(null, Buffer.from(`${ledger} ${payment}`), key).toString('hex')}`;
}
