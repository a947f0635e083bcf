// Tests the TLS of the HTTP API over real sockets: trust, reloads, and the limits of handshakes.
// Suite: long, every Node.

import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { appendFileSync, copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import t, { type Test } from 'tap';
import { checkCertificate } from '../../../cli/node/doctor/http.ts';
import { LedgerClient } from '../../../client/index.ts';
import { isExemptFromTls } from '../../../daemon/access/roles.ts';
import { CertificateWatcher } from '../../../daemon/http/certificate.ts';
import { judgeKeyPair, loadKeyPair, type TlsFiles } from '../../../daemon/http/key-pair.ts';
import type { HttpLimits } from '../../../daemon/http/limits.ts';
import { ACCEPTORS } from '../../../daemon/transport/acceptors.ts';
import { errnoOf } from '../../../keys/errors.ts';
import { PrivateCa } from '../../support/certificates.ts';
import { eventually } from '../../support/eventually.ts';
import { synod } from '../../support/program.ts';
import { world } from '../../support/sockets/gateway-world.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const folder = testdir(t);
const ca = new PrivateCa(folder);
const second = ca.issue('second');
const expired = ca.issue('expired', { fromDay: -9, toDay: -1 });

const names = ['page.example', 'localhost'];
const issuer = ca.issueAuthority('issuer', { toDay: 300 });
const staleIssuer = ca.issueAuthority('stale-issuer', { fromDay: -9, toDay: -1 });
const underStaleIssuer = ca.issue('under-stale', { by: staleIssuer, chain: [staleIssuer] });
const misnamed = ca.issue('misnamed', { hosts: 'DNS:other.example,IP:127.0.0.1' });
const withRareKey = ca.issue('rare', { curve: 'secp256k1' });

function copyPair(from: TlsFiles, to: TlsFiles): void {
  copyFileSync(from.certFile, to.certFile);
  copyFileSync(from.keyFile, to.keyFile);
}

async function serve(t: Test, http: Partial<HttpLimits> = {}, files = ca.issue('first')) {
  const seen = { warnings: [] as string[], gauge: 0 };
  const parts = {
    files,
    names,
    logger: { info() {}, warn: (fields: object) => void seen.warnings.push(JSON.stringify(fields)) },
    meter: { gauge: (_: string, value: number) => void Object.assign(seen, { gauge: value }) },
  };
  const certificate = await CertificateWatcher.open(parts);
  t.teardown(() => certificate.close());
  return { ...(await world(t, { certificate, http })), certificate, parts, seen };
}

/**
 * Opens a connection. The returned function makes a request on it, and returns the certificate's name and the status.
 */
async function dial(port: number): Promise<() => Promise<string>> {
  const socket = connectTls({ host: '127.0.0.1', port, ca: ca.pem });
  await once(socket, 'secureConnect');
  const name = socket.getPeerCertificate().subject.CN;
  return async () => {
    socket.write('GET /v1/genesis HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n');
    return `${name} ${(await socket.toArray()).join('').split(' ')[1]}`;
  };
}

const ask = async (port: number) => (await dial(port))();

function sendRaw(port: number, bytes: string) {
  const socket = connect(port, '127.0.0.1').on('error', () => {});
  socket.write(bytes);
  return socket.resume();
}

t.test('the SDK trusts a private CA only if it is given, and plain HTTP gets no answer', async (t) => {
  const { url } = await serve(t);
  await synod(['init', 'net', '--unencrypted'], { cwd: folder });
  const genesis = readFileSync(join(folder, 'net/genesis.json'));
  const read = async (more: object) => new LedgerClient({ genesis, url, ...more }).value('a');

  await t.rejects(read({ ca: ca.pem }), { code: 'app-absent' }, 'the node itself has answered');
  await t.rejects(read({}), { code: 'not-a-node', message: /certificate/ });
  await t.rejects(read({ ca: ca.file }), { code: 'option-invalid' });
  await t.rejects(fetch(`${url.replace('https', 'http')}/healthz`));
});

t.test('HTTP-11: a bad reload keeps the old pair, and a good one keeps the open connections', async (t) => {
  const { http, certificate, parts, seen } = await serve(t, { headersMsMax: 70_000, requestMsMax: 70_000 });
  const { certFile, keyFile } = parts.files;
  const install = (from: TlsFiles) => copyPair(from, parts.files);
  const otherAlgorithm = generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' });
  const faults: [RegExp, () => void][] = [
    [/not a usable chain/, () => appendFileSync(certFile, ca.pem.slice(0, 200))],
    [/does not belong/, () => copyFileSync(second.certFile, certFile)],
    [/not an unencrypted key/, () => writeFileSync(keyFile, '')],
    [/does not belong/, () => writeFileSync(keyFile, otherAlgorithm)],
    [/is valid from/, () => install(expired)],
    [/not a certificate/, () => writeFileSync(certFile, 'junk')],
    [/is valid from/, () => install(ca.issue('future', { fromDay: 1 }))],
    [/the issuer .*stale-issuer.* is valid from/, () => install(underStaleIssuer)],
    [/for none of http.names/, () => install(misnamed)],
    [/refuse the certificate's chain/, () => install(ca.issue('mixed', { by: issuer, chain: ['ca'] }))],
    [/no handshake succeeds/, () => install(withRareKey)],
    [/ENOENT/, () => rmSync(keyFile)],
  ];
  for (const [warning, damage] of faults) {
    damage();
    await eventually(`${warning} is logged`, () =>
      certificate.reload().then(() => warning.test(`${seen.warnings.at(-1)}`)),
    );
    t.strictSame([await ask(http.port), seen.gauge], ['first 200', 1], `${warning}`);
    t.match(certificate.facts, { problem: null, warnings: [{ kind: 'not-reloaded' }] });
  }

  const { length } = seen.warnings;
  await certificate.reload();
  t.equal(seen.warnings.length, length, 'a lasting problem is logged once');
  const reopened = await CertificateWatcher.open(parts);
  reopened.close();
  t.equal(reopened.pair, certificate.pair, "a change of the node's role keeps the pair too");

  const askOnOldConnection = await dial(http.port);
  install(second);
  await eventually('the timer reloads the files', async () => (await ask(http.port)) === 'second 200');
  t.strictSame([await askOnOldConnection(), seen.gauge], ['first 200', 0]);
});

t.test('HTTP-11, HTTP-14: a node without a good pair listens, and takes each pair that is no worse', async (t) => {
  const files = { certFile: join(folder, 'late.crt'), keyFile: join(folder, 'late.key') };
  const { http, certificate, seen } = await serve(t, {}, files);
  /** Returns the name of the served certificate, or the client's error. */
  const shakeHands = async (options: object) => {
    const socket = connectTls({ host: '127.0.0.1', port: http.port, ...options });
    return once(socket, 'secureConnect')
      .then(() => socket.getPeerCertificate().subject.CN, errnoOf)
      .finally(() => socket.destroy());
  };
  const offer = async (pair: TlsFiles) => {
    copyPair(pair, files);
    // The first call may join a read that began before the copy.
    await certificate.reload();
    await certificate.reload();
    const served = await shakeHands({ rejectUnauthorized: false });
    return [certificate.facts.problem?.kind, served, await shakeHands(certificate.clientOptions)];
  };

  t.match(seen, { gauge: 1, warnings: [/ENOENT/] });
  await t.rejects(fetch(`http://127.0.0.1:${http.port}/healthz`), 'there is no plain HTTP');
  t.match(await offer({ ...second, keyFile: expired.keyFile }), ['unusable', /HANDSHAKE_FAILURE/, /HANDSHAKE_FAILURE/]);
  t.match(await offer(withRareKey), ['unusable', /HANDSHAKE_FAILURE/, /HANDSHAKE_FAILURE/]);
  t.strictSame(await offer(underStaleIssuer), ['refused', 'under-stale', 'CERT_HAS_EXPIRED']);
  t.strictSame(await offer(misnamed), ['wrong-name', 'misnamed', 'ERR_TLS_CERT_ALTNAME_INVALID']);
  t.match(await offer(expired), ['wrong-name', 'misnamed']);
  t.match(await offer(ca.issue('renewed', { hosts: 'DNS:other.example' })), ['wrong-name', 'renewed']);
  t.strictSame(await offer(second), [undefined, 'second', 'second']);
  t.equal(seen.gauge, 0);

  const belowOldRoot = ca.issueAuthority('below-old-root', { by: staleIssuer, toDay: 300 });
  const crossSigned = ca.issue('cross-signed', { by: belowOldRoot, chain: [belowOldRoot, staleIssuer] });
  t.strictSame(
    await offer(crossSigned),
    [undefined, 'cross-signed', 'cross-signed'],
    'HTTP-13: an old root is harmless',
  );
  t.match(certificate.facts.warnings, [{ kind: 'chain-outdated', words: /stale-issuer/ }]);
});

t.test('HTTP-13: a pair that has passed its handshake still expires, also with its issuer', async (t) => {
  const short = ca.issueAuthority('short-issuer', { toDay: 20 });
  const pair = await loadKeyPair(ca.issue('long', { by: short, chain: [short, 'ca'] }));
  const judgeIn = (days: number) => judgeKeyPair(pair, names, Date.now() + days * 86_400_000);

  t.strictSame(await judgeIn(0), { problem: null, warnings: [] });
  t.match(await judgeIn(7), { problem: null, warnings: [{ kind: 'expires-soon', words: /^the issuer/ }] });
  t.match(await judgeIn(21), { problem: { kind: 'refused', words: /^the issuer/ } });
});

t.test('HTTP-13: one name is enough, also as a wildcard or an address, and no name needs none', async (t) => {
  const pair = await loadKeyPair(ca.issue('wildcard', { by: issuer, hosts: 'DNS:*.firm.example,IP:10.0.0.1' }));
  const kindWith = async (...list: string[]) => (await judgeKeyPair(pair, list, Date.now())).problem?.kind;

  t.equal(await kindWith(), undefined);
  t.equal(await kindWith('page.example', 'node.firm.example'), undefined);
  t.equal(await kindWith('page.example', '10.0.0.1'), undefined);
  t.equal(await kindWith('page.example', 'firm.example'), 'wrong-name');
});

t.test('HTTP-12: an unfinished handshake is displaced, times out, and ends with the API', async (t) => {
  const { http } = await serve(t, { connectionsMax: 4, requestMsMax: 36e5, closeMsMax: 10 });
  const stalled = Array.from({ length: 12 }, (_, i) => sendRaw(http.port, i % 2 ? '\x16\x03' : ''));
  const countOpen = () => stalled.filter(({ closed }) => !closed).length;
  await eventually('only four stay', () => countOpen() === 4);
  t.equal(await ask(http.port), 'first 200');
  await http.close();
  await eventually('none stays', () => countOpen() === 0);

  const impatient = await serve(t, { headersMsMax: 50, requestMsMax: 50 });
  const slow = sendRaw(impatient.http.port, '\x16\x03');
  await eventually('the handshake times out', () => slow.closed);
});

t.test('HTTP-12: a crowd gets one slot for each connection, and an address in debt waits', async (t) => {
  const { http, metrics, gateway } = await serve(t, { headersMsMax: 70_000, requestMsMax: 70_000, closeMsMax: 10 });
  const hasSlots = (count: number) =>
    eventually(`${count} slots`, async () => (await metrics.scrape()).includes(`synod_http_connections ${count}\n`));
  const crowd = await Promise.all(Array.from({ length: 2 * ACCEPTORS }, () => dial(http.port)));
  await hasSlots(crowd.length);
  t.strictSame(new Set(await Promise.all(crowd.map((request) => request()))), new Set(['first 200']));
  await hasSlots(0);

  const account = gateway.budget.accountOfAddress('127.0.0.1', 'https');
  account.charge(1e12);
  const debtor = sendRaw(http.port, '\x16\x03');
  await eventually('the handshake waits', () => account.queuedSteps === 1);
  debtor.resetAndDestroy();
  await eventually('the wait ends with its connection', () => account.queuedSteps === 0);
});

t.test('a port is plain only if all its roles ask for that, and the main port never is', async (t) => {
  const main = { host: '::', port: 1 };
  const other = { host: '::', port: 2 };
  const metrics = { port: 2, tls: false } as const;
  t.ok(isExemptFromTls({ ...main, roles: { metrics } }, other));
  t.notOk(isExemptFromTls({ ...main, roles: { metrics, read: { port: 2 } } }, other));
  t.notOk(isExemptFromTls({ ...main, roles: { metrics: { ...metrics, port: 1 } } }, main));
});

t.test('the doctor warns before a certificate expires, and fails afterwards', async (t) => {
  const resultIn = async (days: number) =>
    (await checkCertificate(second, names, Date.now() + days * 86_400_000)).result;
  t.strictSame(await Promise.all([15, 17, 31].map(resultIn)), ['ok', 'warn', 'fail']);
  t.match(await checkCertificate(misnamed, names, Date.now()), { result: 'fail', remedy: /add it to `http.names`/ });
});

t.test('the doctor gives an invalid file and a missing file their own remedies', async (t) => {
  const checkWith = (keyFile: string) => checkCertificate({ ...second, keyFile }, names, Date.now());
  t.match(await checkWith(second.certFile), { result: 'fail', remedy: /give a certificate and its unencrypted key/ });
  t.match(await checkWith(`${second.keyFile}.missing`), { result: 'fail', remedy: /check its path/ });
});
