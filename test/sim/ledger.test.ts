// The simulator's ledger: seeds in both modes, and planted bugs in the decision which states a member signs.
// Suite: long.

import t from 'tap';
import { CheckFailure, type CheckName } from '../../lab/sim/failure.ts';
import { Random } from '../../lab/sim/random.ts';
import { simulate } from '../../lab/sim/run.ts';
import { LedgerTrial } from '../../lab/sim/trials/ledger.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import * as signing from '../../protocol/app/signing.ts';

t.setTimeout(0);

const SEEDS = Number(process.env.SEEDS ?? 500);
const PLANTED_SEEDS_MAX = 2_000;
const networks = (
  [
    ['pbft', 4],
    ['raft', 3],
    ['pbft', 7],
  ] as const
).map(([protocol, n]) => new Cluster({ n, protocol, seed: 1 }).latestEpoch);

/** Returns the first failure among so many seeds, or null. */
function firstFailure(seeds: number, bug: Partial<typeof signing> = {}, only?: CheckName): string | null {
  for (let seed = 0; seed < seeds; seed++)
    try {
      new LedgerTrial(networks[seed % networks.length]!, new Random(seed), () => {}, { ...signing, ...bug }).run();
    } catch (error) {
      if (!(error instanceof CheckFailure)) throw error;
      if (error.check === (only ?? error.check)) return `seed ${seed}: ${error.check}: ${error.message}`;
    }
  return null;
}

t.test('SIGN-1: no verifier accepts contradicting proofs, and a patch always helps', async (t) => {
  t.equal(firstFailure(SEEDS), null);
});

t.test('SIGN-1: every run of the simulator tries the ledger', async (t) => {
  const lines: string[] = [];
  t.equal(
    simulate({ seed: 1, protocol: 'raft', n: 3, realSignatures: false, ms: 100, onLine: (line) => lines.push(line) })
      .failure,
    null,
  );
  t.ok(lines.some((line) => /ledger: node-\d signs/.test(line)));
});

const { stepSigningRecord: step, mayExecuteBlock } = signing;
const planted: Record<string, Partial<typeof signing>> = {
  'a member forgets what it has signed': {
    stepSigningRecord: (record, input, documents) => step({ ...record, signed: [] }, input, documents),
    withoutEndedMarks: (record) => ({ ...record, signed: [] }),
  },
  'a member keeps only its highest signed state': {
    stepSigningRecord: (record, input, documents) => {
      const next = step(record, input, documents);
      return next && { ...next, signed: next.signed.slice(-1) };
    },
  },
  'every epoch ends the signed marks': {
    stepSigningRecord: (record, input, documents) =>
      step(
        { ...record, signed: record.signed.filter(({ epoch }) => epoch === documents.length - 1) },
        input,
        documents,
      ),
  },
  'an older record is trusted': {
    stepSigningRecord: (record, input, documents) => (input.type === 'doubt' ? record : step(record, input, documents)),
  },
  'any certified state ends a doubt': {
    stepSigningRecord: (record, input, documents) =>
      step(record, input.type === 'fresh' ? { ...input, height: 0 } : input, documents),
  },
  'a rebuilt state passes the marks without a comparison': {
    mayExecuteBlock: (_marks, ...rest) => mayExecuteBlock([], ...rest),
  },
};

for (const [name, bug] of Object.entries(planted))
  t.test(`planted: ${name}`, async (t) => {
    const failure = firstFailure(PLANTED_SEEDS_MAX, bug, 'one-certified-history');
    t.ok(failure, `${failure}`);
  });

t.test('planted: a patch ends no mark', async (t) => {
  t.ok(firstFailure(PLANTED_SEEDS_MAX, { withoutEndedMarks: (record) => record }, 'certified-again'));
});
