// Two of four members restart while a renewal has replaced the key of their HTTP API, and not yet its certificate.

import { copyFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { fetchBounded } from '../../client/net/fetch-bounded.ts';
import { PrivateCa } from '../support/certificates.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const net = new EpochNet(t, testdir(t));
const ca = new PrivateCa(net.dir);

/** The status is 0 if nothing answers. */
async function call(url: string, body?: string) {
  const post = body && { method: 'POST' as const, body, headers: { 'content-type': 'application/octet-stream' } };
  const request = { ...post, ca: ca.pem, signal: AbortSignal.timeout(70_000) };
  const answer = await fetchBounded(url, request, 1 << 20).catch(() => null);
  return { status: answer?.status ?? 0, text: Buffer.from(answer?.body ?? []).toString() };
}

const succeeds = (url: string, body?: string) => eventually(url, async () => (await call(url, body)).status === 200);

t.test('HTTP-14: members vote without a usable certificate, and serve after its repair', { timeout: 0 }, async (t) => {
  await net.init({ parameters: { viewTimeoutMs: 5000 } });
  const tls = ca.issue('tls');
  const renewed = ca.issue('renewed');
  copyFileSync(renewed.keyFile, tls.keyFile);

  const configure = (name: string, roles: object) => {
    const config = net.config(name);
    const document = { ...config, http: { ...config.http, tls, roles } };
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify(document));
  };
  const plainPort = await freePort();
  const plain = `http://127.0.0.1:${plainPort}`;
  const withoutTls = { access: 'open', port: plainPort, tls: false };
  configure('node-2', {});
  configure('node-3', { probe: withoutTls, metrics: withoutTls });

  step(t, 'the quorum needs one of the two members');
  net.forbidExits();
  for (const name of ['node-0', 'node-1', 'node-2', 'node-3']) net.start(name);
  await succeeds(`${net.api('node-0')}/v1/transactions`, 'one');

  step(t, 'such a member is alive, not ready, and says why');
  await net.nodes.get('node-2')?.printed(/does not belong to the certificate.*/);
  const probe = (...more: string[]) => net.synod('node', 'probe', 'net/node-2', '--timeout', '60s', ...more);
  await eventually('the liveness probe passes', async () => (await probe()).code === 0);
  t.match(await probe(), { code: 0, stderr: /refuses every TLS handshake.*synod doctor/ });
  t.match(await probe('--ready'), { code: 1, stderr: /refuses every TLS handshake/ });
  t.match(await call(`${net.api('node-2')}/healthz`), { status: 0 }, 'there is no plain HTTP');
  t.match((await net.synod('doctor', 'net/node-2')).stdout, /^tls +fail .*does not belong/m);
  t.match(await net.synod('backup', 'net/node-2', '--out', 'saved', '--check'), { code: 0 }, 'as enable.sh needs');

  await succeeds(`${plain}/healthz`);
  t.match(await call(`${plain}/readyz`), { status: 503, text: /certificate-unusable/ });
  t.match((await call(`${plain}/metrics`)).text, /^synod_http_certificate_problem 1$/m);

  step(t, 'the renewal ends, and no restart is needed');
  copyFileSync(renewed.certFile, tls.certFile);
  await succeeds(`${net.api('node-2').replace('http', 'https')}/v1/transactions`, 'two');
  await succeeds(`${plain}/readyz`);
  t.match((await call(`${plain}/metrics`)).text, /^synod_http_certificate_problem 0$/m);

  step(t, 'a stopped member fails the probe');
  await net.stop('node-2');
  t.match(await probe(), { code: 1, stderr: /econnrefused/ });
});
