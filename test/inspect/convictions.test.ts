// "Proven" means that the health checker has verified the evidence in a report.

import t from 'tap';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { Convictions, EVIDENCE_PAUSE_MS } from '../../daemon/inspect/reports/convictions.ts';
import { DISPUTE_MS, HealthChecker } from '../../daemon/inspect/reports/health-checker.ts';
import { decodeReport, encodeReport, REPORTED_EVIDENCE_BYTES_MAX } from '../../daemon/inspect/reports/self-report.ts';
import { asHeight, asReplicaId, asView, type ReplicaId } from '../../protocol/base/types.ts';
import { buildEvidence, encodeEvidence } from '../../protocol/verify/verify.ts';
import * as fx from '../support/wire/fixtures.ts';

const rest = { draining: false, writingMs: 0, version: '1', disk: null, oldestMs: null, header: null };
const { hash, height } = fx.document.start;

/** Returns two votes in the name of `culprit`, which `signer` has signed. */
function piece(culprit: number, signer = culprit, at = 1): Bytes {
  const [one, other] = [1, 2].map((block) => {
    const position = { epoch: fx.epoch, view: asView(0), height: asHeight(at), hash: fx.hashOf(block) };
    return { ...fx.signed({ kind: 'prepare', ...position }, signer), sender: asReplicaId(culprit) };
  });
  return encodeEvidence(buildEvidence(fx.document, one!, other!));
}

function report(id: ReplicaId, proven: number[] = [], evidence?: Bytes[]) {
  const explanation = { ...fx.calm(id), hash, height, proven: proven.map(asReplicaId) };
  return decodeReport(encodeReport({ ...rest, controls: [], commits: [], certificate: null, explanation, evidence }));
}

function examining() {
  const checks = { count: 0 };
  const verify: typeof native.verify = (...given) => {
    checks.count += 1;
    return native.verify(...given);
  };
  const convictions = new Convictions({ genesis: fx.genesisWith(), crypto: { ...native, verify } });
  /** Returns what each report calls proven after the health check, and the findings. */
  const checkHealth = (claims: Record<number, [number[], Bytes[]?]>, now = 0, document = fx.document) => {
    const all = new Map(fx.members.map(({ id }) => [id, report(id, claims[id]?.[0], claims[id]?.[1])!]));
    const { reports, findings } = new HealthChecker(document, convictions, native).checkHealth(all, now);
    return [
      ...new Set(reports.map(({ explanation }) => `${explanation.proven}`)),
      ...findings.map(({ words }) => words),
    ];
  };
  return { checks, checkHealth };
}

const checkerOf = (document: typeof fx.document) =>
  new HealthChecker(document, new Convictions({ genesis: fx.genesisWith(), crypto: native }), native);

/** Returns the number of credible reports and the codes of the findings, if the last member makes this claim. */
function judged(checker: HealthChecker, claim: object, now: number) {
  const all = fx.members.map(({ id }) => {
    const honest = report(id)!;
    return [id, { ...honest, explanation: { ...honest.explanation, ...(id === 3 ? claim : {}) } }] as const;
  });
  const { reports, findings } = checker.checkHealth(new Map(all), now);
  return [reports.length, ...findings.map(({ code }) => code)];
}

t.test('[CON-10] one valid piece convicts a key, and stays on record without its reporter', async (t) => {
  const { checkHealth } = examining();
  t.strictSame(checkHealth({}), ['']);
  t.strictSame(checkHealth({ 3: [[0], [piece(0)]] }), ['0']);
  t.strictSame(checkHealth({}), ['0']);
  const members = fx.members.map((each) => (each.id === 0 ? { ...each, publicKey: fx.filled(7) } : each));
  t.strictSame(checkHealth({ 3: [[], [piece(0)]] }, 0, { ...fx.document, members }), [''], 'the member has a new key');
});

t.test('accusations without valid evidence stay accusations, however many make them', async (t) => {
  const [a, b, c, d] = fx.members.map(({ name }) => name);
  t.strictSame(examining().checkHealth({ 1: [[0]], 2: [[0], [piece(0, 2)]], 3: [[0, 1, 2], [fx.filled(1)]] }), [
    '',
    `3 of 4 members (${b}, ${c}, ${d}) accuse ${a} without evidence that could be verified`,
    `1 of 4 members (${d}) accuses ${b}, ${c} without evidence that could be verified`,
  ]);
});

t.test('new garbage and new copies in every report cost few checks', async (t) => {
  const { checkHealth, checks } = examining();
  for (let at = 1; at <= 20; at++) checkHealth({ 2: [[0], [piece(0, 0, at)]], 3: [[1], [piece(1, 3, at)]] }, at * 250);
  t.equal(checks.count, 3, 'two valid signatures, and one forged');
  t.strictSame(checkHealth({ 3: [[1], [piece(1)]] }, 250 + EVIDENCE_PAUSE_MS), ['0,1']);
  const half = new Uint8Array(REPORTED_EVIDENCE_BYTES_MAX / 2);
  t.ok(report(asReplicaId(0), [], [half, half]));
  t.equal(report(asReplicaId(0), [], [half, half, Uint8Array.of(1)]), null);
  t.ok(42 * (piece(0).length + 32) <= REPORTED_EVIDENCE_BYTES_MAX, 'f of 128 members fit, at any height and view');
});

t.test('[CON-4] a false report stays on record after its signer tells the truth again', async (t) => {
  const checker = checkerOf(fx.document);
  for (const [now, claim] of [{ quorum: 1 }, {}].entries())
    t.strictSame(judged(checker, claim, now), [3, 'false-report']);
});

t.test('[CON-5] in crash-fault mode, no report is disputed', async (t) => {
  const after = (protocol: 'pbft' | 'raft') => {
    const checker = checkerOf({ ...fx.document, protocol });
    return [0, DISPUTE_MS].map((now) => judged(checker, { height: 900 }, now))[1];
  };
  t.strictSame([after('pbft'), after('raft')], [[3, 'disputed-report'], [4]]);
});
