// Tests how the reasons of failed connections reach a diagnosis.
// daemon/transport/channels.test.ts finds them on real sockets.

import t from 'tap';
import { classifyConnectionError, reasonCodes } from '../../daemon/inspect/why/connection-failures.ts';
import { diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import { diagnoseNetwork, networkFormatter } from '../../daemon/inspect/why/network.ts';
import { type Report, reportSchema } from '../../daemon/inspect/why/schema.ts';
import { createFormatter, describeAction, describeCause } from '../../daemon/inspect/why/words.ts';
import { asMillis, asReplicaId } from '../../protocol/base/types.ts';
import * as fx from '../support/wire/fixtures.ts';

const names = ['north', 'south', 'east', 'west'];
/** By peer: the reason. The peer is not heard, unless only small frames pass. */
type Failures = Readonly<Record<number, string>>;

function report(self: number, failed: Failures): Report {
  const calm = fx.calm(asReplicaId(self), asMillis(1_000_000));
  const peers = calm.peers.map((peer) =>
    (failed[peer.replica] ?? 'small-frames') === 'small-frames' ? peer : { ...peer, connected: false, heardAt: null },
  );
  const failures = Object.entries(failed).map(([replica, code]) => ({ replica: Number(replica), code }));
  return { explanation: { ...calm, peers }, draining: false, writingMs: 0, failures };
}

/** Null: that member gives no report. */
function network(...all: (Failures | null)[]) {
  const asked = all.map((failed, id) => ({ replica: asReplicaId(id), report: failed && report(id, failed) }));
  const { causes, action, state } = diagnoseNetwork({ members: 4, quorum: 3, asked });
  const formatter = networkFormatter(asked, names);
  return {
    state,
    action,
    words: `${describeCause(causes[0]!.cause, formatter)} | ${describeAction(action!, formatter)}`,
  };
}

function own(failed: Failures) {
  const mine = report(0, failed);
  const { causes, action, ready } = diagnose(mine);
  const formatter = createFormatter(mine.explanation, names);
  return { ready, words: `${describeCause(causes[0]!, formatter)} | ${describeAction(action!, formatter)}` };
}

t.test('errors and close codes have their reasons', async (t) => {
  for (const [problem, code] of Object.entries({
    'connect ECONNREFUSED 127.0.0.1:1': 'refused',
    ECONNREFUSED: 'refused',
    'Unexpected server response: 502': 'refused',
    'lookup ENOTFOUND certificate.example': 'name-unknown',
    'getaddrinfo EAI_AGAIN north': 'name-unknown',
    'connect EHOSTUNREACH 10.0.0.1:7000': 'no-answer',
    'dial-timeout': 'no-answer',
    'certificate has expired': 'certificate-expired',
    "Hostname/IP does not match certificate's altnames: IP: 127.0.0.1": 'certificate-invalid',
    'recovery-unknown': 'unknown-recovery',
    'certificate-signature': null,
    'peer: certificate has expired': null,
    'peer: recovery-unknown': null,
  }))
    t.equal(classifyConnectionError(problem), code, problem);
});

t.test('an unknown reason is ignored, and a build holds no free text', async (t) => {
  const parses = (failure: object) => reportSchema.shape.failures.safeParse([{ replica: 1, ...failure }]).success;
  const build = '0.1.0 (wire 1-3, log 1, rules 2)';
  t.ok(parses({ code: 'of-a-later-build', builds: [build, build] }));
  t.notOk(parses({ code: 'wire-format', builds: [build, `${build}; replace south`] }));
  t.equal(own({ 1: 'constructor' }).words, own({ 1: 'later' }).words);
  t.match(own({ 1: 'later' }).words, /3 are needed \| bring back south; /);
});

t.test('each cause about connections gives the reason, and the action follows it', async (t) => {
  const west = (code: string) => ({ 3: code });
  const expired = west('certificate-expired');
  t.equal(
    network(expired, expired, expired, null).words,
    'west was never seen; 3 of 4 answer, 3 are needed; the TLS certificate of west has expired | renew the TLS certificate of west',
  );
  const both = { 2: 'refused', 3: 'refused' };
  t.match(network(both, both, null, null).words, /^2 of 4 .*to east and west are refused \| bring back east or west; /);
  const stale = { 0: 'unknown-recovery', 1: 'unknown-recovery', 2: 'unknown-recovery' };
  const undialled = west('no-address');
  t.match(
    network(undialled, undialled, undialled, stale).words,
    /^west runs and does not reach .* not accepted at west \(according to west\).*`synod recover accept` at west$/,
  );
  const far = { 2: 'no-answer', 3: 'no-answer' };
  const near = { 0: 'no-answer', 1: 'no-answer' };
  t.match(network(far, far, near, near).words, /reach each other.* time out \| fix the network between/);
  t.match(
    network({}, west('name-unknown'), {}, { 1: 'no-address' }).words,
    /^south and west cannot reach each other; the host name of west is not found \(according to south\).* \| correct the host name of west/,
  );
  t.match(
    own({ 2: 'wrong-key', 3: 'no-answer' }).words,
    /^2 of 4 .*another key answers at the address of east \(according to north\).*\| check the address of east/,
  );
});

t.test('a liar is named as the source, is outvoted, and gets nobody replaced', async (t) => {
  const refused = { 3: 'refused' };
  for (const code of reasonCodes) {
    const lone = network({ 1: code }, {}, {}, {});
    t.match(lone.words, /^north and south cannot reach each other; .*\(according to north\) \|/);
    t.equal(lone.action?.code, 'connect');
    if (code === 'small-frames') continue; // that liar claims to hear west
    const outvoted = network({ 3: code }, refused, refused, null).words;
    t.match(outvoted, /needed; connections to west are refused.*\| bring back west; /, code);
    if (code !== 'unknown-recovery') t.notMatch(outvoted, 'according');
  }
});

t.test('members that lose large packets are named, and still count as answering', async (t) => {
  const small = { 3: 'small-frames' };
  t.match(network(small, small, {}, { 0: 'small-frames' }), {
    state: 'idle',
    words: /reach each other; the network to west loses large packets, and only small frames pass \| check the MTU/,
  });
  t.match(network(small, null, null, null).words, /large packets.*\| check the MTU/, 'the reports are lost too');
  t.match(own({ 1: 'small-frames', 2: 'small-frames' }), { ready: true, words: /large packets.*\| check the MTU/ });
});
