// The bench's part `features`: times each feature through each interface, at a usual size and at ten times that.
// features/ has the rows, in groups that each share one kind of network.
//
// The table gives the processor time for one unit of work at both sizes. A gap shows in two ways: that time grows with
// the size, or it is far above that of a neighbouring row. Processor time stays meaningful on a busy machine.
//
// Each size gets a new network, so neither profits from code that the other has made V8 compile. If a row or a network
// fails, the table says so, and the other rows still run.

import type { Feature, Group, Sample } from './features/feature.ts';
import { history } from './features/history.ts';
import { ledger } from './features/ledger.ts';
import { members } from './features/members.ts';
import { readers } from './features/readers.ts';
import { Site, startCluster } from './features/site.ts';
import { measureCrowd, postOne, submissions } from './features/submissions.ts';
import { SeededInputs } from './harness/inputs.ts';
import { describeMachine, loadNow, machineLine, ms, revisionNow, table, whole } from './report.ts';
import type { Machine } from './run-result.ts';

export interface FeaturesPlan {
  /** Only the rows whose label contains one of these texts. Absent: all. */
  readonly rows: readonly string[] | undefined;
  readonly isUsualSizeOnly: boolean;
  readonly seed: number;
  readonly profileDirectory: string | null;
}

export interface FeatureRow extends Pick<Feature, 'unit' | 'figure'> {
  readonly label: string;
  /** For the usual size, and then for the large one. Null: the work has failed. */
  readonly samples: (Sample | null)[];
}

export interface FeaturesResult {
  readonly revision: string;
  readonly seed: number;
  readonly machine: Machine;
  readonly rows: readonly FeatureRow[];
}

const WARMUP_USERS = 20;

const help: Feature = {
  name: '--help',
  via: 'command',
  unit: 'call',
  figure: 'time',
  measure: async (site) => ({ ...(await site.measureOfflineCommand(['--help'], /^Usage: synod/)), units: 1 }),
};

const traffic: Group = {
  factor: 10,
  features: [...submissions, ...readers, help],
  async start(options) {
    const site = new Site(await startCluster(options, {}), options);
    await measureCrowd(site, WARMUP_USERS, () => postOne(site)).catch(async (error: unknown) => {
      await site.stop();
      throw error;
    });
    return site;
  },
};

const GROUPS: readonly Group[] = [traffic, history, ledger, members];

/** Returns a text such as `follow (SDK), 1,000 / 10,000 blocks`. */
function labelOf({ name, via, size }: Feature, { factor }: Group): string {
  const sizes = size === undefined ? '' : `, ${whole(size[0])} / ${whole(factor * size[0])} ${size[1]}`;
  return `${name} (${via})${sizes}`;
}

export async function measureFeatures(plan: FeaturesPlan, say: (what: string) => void): Promise<FeaturesResult> {
  const loadBefore = loadNow();
  const revision = revisionNow();
  const rows: FeatureRow[] = [];
  for (const group of GROUPS) rows.push(...(await measureGroup(group, plan, say)));
  return { revision, seed: plan.seed, machine: describeMachine(loadBefore), rows };
}

async function measureGroup(group: Group, plan: FeaturesPlan, say: (what: string) => void): Promise<FeatureRow[]> {
  const reportFailureOf = (what: string) => (error: unknown) => {
    say(`${what} has failed: ${String(error)}`);
    return null;
  };

  const rows = new Map<Feature, FeatureRow>();
  for (const feature of group.features) {
    const label = labelOf(feature, group);
    const isChosen = plan.rows?.some((text) => label.includes(text)) ?? true;
    if (isChosen) rows.set(feature, { label, unit: feature.unit, figure: feature.figure, samples: [] });
  }

  for (const scale of plan.isUsualSizeOnly ? [1] : [1, group.factor]) {
    const due = [...rows].filter(([{ size }]) => scale === 1 || size !== undefined);
    if (due.length === 0) continue;

    const inputs = new SeededInputs(`${plan.seed} ${scale}`);
    const options = { inputs, profileDirectory: plan.profileDirectory };
    const site = await group.start(options, scale).catch(reportFailureOf('the start of a network'));
    if (site === null) {
      for (const [, { samples }] of due) samples.push(null);
      continue;
    }

    try {
      for (const [feature, { label, samples }] of due) {
        say(`${label}: the ${scale === 1 ? 'usual' : 'large'} size`);
        samples.push(await feature.measure(site, scale * (feature.size?.[0] ?? 1)).catch(reportFailureOf(label)));
        await site.closeClients();
      }
    } finally {
      await site.stop();
    }
  }
  return [...rows.values()];
}

function describeFigure({ figure }: FeatureRow, { units, seconds, waitMs, cpuSeconds }: Sample): string {
  if (figure === 'rate') return `${whole(units / seconds)}/s`;
  if (figure === 'load') return `${((100 * cpuSeconds.nodes) / units).toFixed(1)} % core`;
  return figure === 'wait' ? ms(waitMs ?? Number.NaN) : `${seconds.toFixed(2)} s`;
}

function describeCpu({ units, cpuSeconds: { caller, nodes } }: Sample): string {
  return [caller, nodes].map((seconds) => whole((1e6 * seconds) / units)).join(' + ');
}

const cpuPerUnit = ({ units, cpuSeconds }: Sample): number => (cpuSeconds.caller + cpuSeconds.nodes) / units;

export function featuresTable({ rows, seed, revision, machine }: FeaturesResult): string {
  const lines = rows.map((row) => {
    const [usual, large] = row.samples;
    const atBothSizes = (describe: (sample: Sample) => string) =>
      [usual, large].map((sample) => {
        if (sample === undefined) return '-';
        return sample === null ? 'failed' : describe(sample);
      });
    const growth = usual && large ? (cpuPerUnit(large) / cpuPerUnit(usual)).toFixed(2) : '-';
    return [
      row.label,
      ...atBothSizes((sample) => describeFigure(row, sample)),
      row.unit,
      ...atBothSizes(describeCpu),
      growth,
    ];
  });

  const head = ['feature, usual / large size', 'usual', 'large', 'unit', 'CPU µs/unit, usual', 'large', 'growth'];
  return `${[
    table('Each feature, at two sizes', [head, ...lines]),
    'ms: a median wait. s: the whole duration. /s: units in a second. % core: of one member.',
    'CPU: the caller + all members, whose idle cost is included. Growth: CPU for a unit, large over usual.',
    `PBFT on loopback; one run; seed ${seed}; revision ${revision}`,
    machineLine(machine),
  ].join('\n')}\n`;
}
