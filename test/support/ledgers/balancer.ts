// The road that the guide prescribes for a driver's users: two observers, behind the guide's HAProxy.

import { readFileSync, writeFileSync } from 'node:fs';
import type { Test } from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../eventually.ts';
import { freePort } from '../hosts/epoch-net.ts';
import { Program } from '../program.ts';
import type { LedgerNet } from './ledger-net.ts';
import { environmentOf } from './programs.ts';

export const answersWith = (url: string, status: number) =>
  eventually(`${url} answers ${status}`, async () => (await fetch(url).catch(() => null))?.status === status);

/** Returns the balancer and its URL when both observers are ready. */
export async function balance(t: Test, net: LedgerNet) {
  const page = readFileSync(projectPath('docs/applications/run-a-driver.md'), 'utf8');
  const url = `http://127.0.0.1:${await freePort()}`;
  const urls: Record<string, string> = {
    '127.0.0.1': url,
    '10.0.1.1': net.rpc('node-4'),
    '10.0.1.2': net.rpc('node-5'),
  };
  const config = /```haproxy\n(.*?)```/s.exec(page)![1]!.replace(/([\d.]+):8545/g, (_, ip) => new URL(urls[ip]!).host);
  writeFileSync(net.path('haproxy.cfg'), config);
  const options = { executable: 'haproxy', env: environmentOf('haproxy') };
  const balancer = new Program(['-db', '-f', net.path('haproxy.cfg')], options);
  t.teardown(() => balancer.end());
  for (const each of Object.values(urls).reverse()) await answersWith(each, 200);
  return { url, balancer };
}
