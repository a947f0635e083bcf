// More than f replicas collude (lab/sim/faults/conspiracy.ts), and the chain forks. Checks that honest keys stay
// consistent, and which members are accused. Whole clusters in virtual time.
// SEEDS=200 runs more seeds, and SEED=n runs one.
// Suite: long.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { Conspiracy } from '../../../lab/sim/faults/conspiracy.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { SimReplica } from '../../../lab/sim/world/replica.ts';
import { standInCrypto } from '../../../lab/sim/world/signatures.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asHeight, type ReplicaId } from '../../../protocol/base/types.ts';
import type { Core, Ready } from '../../../protocol/core.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import { genesisEpoch } from '../../../protocol/epoch/document.ts';
import { decodeHardState } from '../../../protocol/pbft/hard-state.ts';
import { Audit, type Branch } from '../../../protocol/verify/audit.ts';
import { buildEvidence, encodeEvidence, verifyEvidence } from '../../../protocol/verify/verify.ts';
import { decodePayload, isRefusal } from '../../../protocol/wire/codec.ts';
import { asVerified, type NewView, type Verified } from '../../../protocol/wire/replica-messages.ts';
import { faultsOf } from '../../support/core/cluster-world.ts';
import { saidByHonest } from '../../support/core/said.ts';
import { load, torment } from '../../support/core/torment.ts';

t.setTimeout(0);

const LIFE_MS = 4_000;

/** The data that honest replicas keep for an audit (daemon/replica/evidence-store.ts), across restarts. */
class Kept {
  readonly newViews: Verified<NewView>[] = [];
  /** By replica: what it decided, by height. */
  readonly decided = new Map<ReplicaId, Map<number, { readonly hash: string; readonly header: Uint8Array }>>();
  readonly certificates = new Map<ReplicaId, Certificate[]>();
  readonly pieces: { readonly culprit: ReplicaId; readonly bytes: Uint8Array }[] = [];
}

function recorded(kept: Kept): typeof SimReplica {
  return class extends SimReplica {
    protected override makeCore(recovery: CoreRecovery): Core {
      const core = super.makeCore(recovery);
      const step = core.step.bind(core);
      core.step = (inputs, now) => {
        const ready = step(inputs, now);
        this.#keep(ready);
        return ready;
      };
      return core;
    }

    #keep({ deliver, records, evidence }: Ready): void {
      const { genesis } = this.world;
      for (const { block, certificate } of deliver) {
        const mine = kept.decided.get(this.id) ?? new Map();
        kept.decided.set(
          this.id,
          mine.set(block.header.height, { hash: toHex(block.hash), header: block.headerBytes }),
        );
        if (certificate !== null)
          kept.certificates.set(this.id, [...(kept.certificates.get(this.id) ?? []), certificate]);
      }
      for (const record of records) {
        const state = record.type === 'hard-state' ? decodeHardState(record.bytes) : undefined;
        if (state?.mode !== 'active' || state.newView === null) continue;
        const { sender, payload, signature } = state.newView;
        const message = decodePayload('new-view', payload, {
          sha256: native.sha256,
          parameters: genesis.initial.parameters,
        });
        if (isRefusal(message) || message.kind !== 'new-view') throw new Error('what was entered is a new-view');
        kept.newViews.push(asVerified({ sender, message, payload, signature }));
      }
      for (const { culprit, first, second } of evidence) {
        kept.pieces.push({
          culprit,
          bytes: encodeEvidence(buildEvidence(genesisEpoch(native.sha256, genesis), first, second)),
        });
      }
    }
  };
}

interface Outcome {
  readonly n: number;
  readonly liars: readonly number[];
  readonly forks: number;
  readonly stopped: number;
  /** The members that an audit of all honest replicas' data accuses. */
  readonly named: readonly number[];
  readonly verdict: string;
  readonly accused: readonly number[];
  /** Contradictions among all messages that honest keys signed. */
  readonly contradictions: readonly string[];
}

function forkedLife(seed: number): Outcome {
  const n = seed % 3 === 0 ? 7 : 4;
  // Mostly with the primary of the first view among them.
  const first = seed % 5 === 0 ? seed % n : 0;
  const liars = Array.from({ length: faultsOf(n) + 1 + (n === 7 ? seed % 2 : 0) }, (_, i) => (first + i) % n);
  const kept = new Kept();
  const cluster = new Cluster({
    n,
    seed,
    realSignatures: seed % 8 === 1,
    parameters: { checkpointInterval: 16 },
    Replica: recorded(kept),
  });
  cluster.checks.mayFork = true;
  const conspiracy = new Conspiracy(cluster, liars);
  // Replicas that keep restarting decide little, so only one run in four has restarts.
  conspiracy.cutsPower = seed % 4 === 0;
  const said = saidByHonest(cluster, liars);
  load(cluster, { clients: 3, everyMs: 150, untilMs: LIFE_MS });
  if (seed % 4 === 0) torment(cluster, { untilMs: LIFE_MS, blackouts: false });
  else {
    // The honest ones are kept apart, each half with the liars: until they meet, neither knows of the other chain.
    const half = (which: number) =>
      cluster.nodes.map(({ id }) => Number(id)).filter((id) => liars.includes(id) || id % 2 === which);
    cluster.partition = [half(0), half(1)];
    cluster.after(LIFE_MS / 2, () => {
      cluster.partition = null;
    });
  }
  cluster.run(LIFE_MS + 500);
  const report = audited(cluster, kept, liars);
  return {
    n,
    liars,
    forks: cluster.checks.forks.length,
    stopped: cluster.nodes.filter(({ id, core }) => core === null && !liars.includes(id)).length,
    named: report.culprits.map(({ member }) => Number(member.id)),
    verdict: report.verdict,
    accused: [...new Set([...cluster.evidence, ...kept.pieces].map(({ culprit }) => Number(culprit)))],
    contradictions: said.end(),
  };
}

/** As `synod audit forks` does it with the chain files and evidence files of all honest replicas. */
function audited({ genesis }: Cluster, kept: Kept, liars: readonly number[]) {
  const audit = new Audit({ genesis, crypto: standInCrypto });
  const honest = [...kept.decided].filter(([id]) => !liars.includes(id));
  for (const signed of kept.newViews) audit.addStatement(signed);
  for (const { bytes } of kept.pieces) {
    const proven = verifyEvidence(bytes, { genesis, crypto: standInCrypto });
    if (isRefusal(proven)) throw new Error(`evidence that does not hold: ${proven.refused}`);
    audit.addEvidence(bytes, proven);
  }
  for (const [id] of honest)
    for (const certificate of kept.certificates.get(id) ?? []) audit.addCertificate(certificate);
  const top = Math.max(0, ...honest.flatMap(([, chain]) => [...chain.keys()]));
  for (let height = 1; height <= top; height++) {
    const branches = new Map<string, Branch>();
    for (const [id, chain] of honest) {
      const at = chain.get(height);
      if (at === undefined) continue;
      const certificates = (kept.certificates.get(id) ?? []).filter((each) => each.height >= height);
      const headers = [...chain].filter(([each]) => each >= height).sort(([a], [b]) => a - b);
      if (certificates.length === 0 || branches.has(at.hash)) continue;
      branches.set(at.hash, {
        sources: [`node-${id}`],
        hash: Buffer.from(at.hash, 'hex') as unknown as Branch['hash'], // 32 bytes, as it was written
        certificates,
        headers: headers.map(([, { header }]) => header),
      });
    }
    if (branches.size > 1) return audit.report({ height: asHeight(height), branches: [...branches.values()] });
  }
  return audit.report(null);
}

t.test(
  'ACC-3, EVD-5: more than f lie and the chain forks: no honest key is ever the culprit, f + 1 liars are',
  async (t) => {
    const only = process.env.SEED === undefined ? null : [Number(process.env.SEED)];
    // About one life in nine forks, and every change of the protocol changes which.
    // So the test goes on until it has seen enough forks.
    const livesMin = Number(process.env.SEEDS ?? 24);
    const forksMin = 3;
    const seeds = only ?? Array.from({ length: 8 * livesMin }, (_, i) => i + 1);
    let lives = 0;
    let forked = 0;
    let guilty = 0;
    for (const seed of seeds) {
      if (lives >= livesMin && forked >= forksMin) break;
      lives += 1;
      const outcome = forkedLife(seed);
      const { n, liars, forks, named, accused, contradictions, verdict } = outcome;
      const label = `seed ${seed}: ${JSON.stringify(outcome)}`;
      t.strictSame(contradictions, [], `${label}: no honest key signed what contradicts`);
      t.ok(
        [...named, ...accused].every((id) => liars.includes(id)),
        label,
      );
      if (forks === 0) continue;
      forked += 1;
      if (verdict !== 'guilty') continue;
      guilty += 1;
      t.ok(named.length > byzantineQuorums(n).f, `${label}: f + 1 are named`);
    }
    if (only !== null) return;
    t.comment(`${forked} of ${lives} lives forked; in ${guilty} of these f + 1 liars are named`);
    t.ok(forked >= forksMin, `${forked} forks`);
    t.equal(guilty, forked, 'the honest ones together can name f + 1 of them in each');
  },
);
