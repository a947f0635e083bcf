// The rows of the part `features` whose size is the length of the chain. The chain is forged (harness/forge.ts), with
// one transaction in each block, as a light load leaves it. No row adds a transaction, and each prepares its own files.

import { equal, ok } from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { GENESIS_FILE } from '../../../cli/shared/network-files.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { makeObserver } from '../harness/changes.ts';
import type { BenchCluster } from '../harness/cluster.ts';
import { copyForgedLog, forgeBlocks } from '../harness/forge.ts';
import { pause } from '../harness/pause.ts';
import type { Feature, Group } from './feature.ts';
import { idleCost } from './members.ts';
import { deliverByHttp, readTransactions } from './readers.ts';
import { type Cost, MEMBER, Site, type SiteOptions, startCluster } from './site.ts';
import { TRANSACTION_BYTES } from './submissions.ts';

const BLOCKS = 1_000;
const size = [BLOCKS, 'blocks'] as const;
const LOOKUPS = 50;
const OBSERVER = 'observer';
const SYNC = { pollMs: 100, msMax: 300_000 } as const;
const OFFLINE = ['--network', GENESIS_FILE];

class History extends Site {
  /** The digest of each block's bundle, in hex. */
  readonly digests: readonly string[];

  constructor(cluster: BenchCluster, options: SiteOptions, digests: readonly string[]) {
    super(cluster, options);
    this.digests = digests;
  }

  /** Returns the arguments that export the whole forged chain. */
  exportArguments(file: string): string[] {
    return ['audit', 'export', '--out', file, '--to', `${this.digests.length}`];
  }

  async ensureChainFile(): Promise<void> {
    if (!existsSync(this.pathOf('chain'))) await this.runCommand(...this.exportArguments('chain'));
  }

  async ensureBackup(): Promise<void> {
    if (!existsSync(this.pathOf('backup'))) await this.runCommand('backup', MEMBER, '--out', 'backup', '--with-log');
  }

  /** Returns the positions of all transactions. */
  async listPositions(): Promise<string[]> {
    const positions: string[] = [];
    for await (const { position } of deliverByHttp(this, 'start'))
      if (positions.push(position) === this.digests.length) break;
    return positions;
  }

  async startMember(): Promise<void> {
    this.cluster.startReplica(MEMBER);
    await this.cluster.ready([MEMBER]);
  }
}

/** Returns a row that handles each block of the chain once. */
const wholeChain = (
  name: string,
  via: Feature['via'],
  measure: (site: History, blocks: number) => Promise<Cost>,
): Feature<History> => ({
  name,
  via,
  size,
  unit: 'block',
  figure: 'time',
  measure: async (site, blocks) => ({ ...(await measure(site, blocks)), units: blocks }),
});

/** Matches an output that names this number, with or without commas. */
const mentionOf = (count: number): RegExp => new RegExp(`\\b(${count}|${count.toLocaleString('en-US')})\\b`);

/** The observer counts as the caller, and its start counts too. */
async function measureFirstSync(site: History, blocks: number): Promise<Cost> {
  const { cluster } = site;
  await makeObserver(cluster, OBSERVER);
  const deadline = performance.now() + SYNC.msMax;
  const { seconds, cpuSeconds } = await site.measure(async () => {
    cluster.startReplica(OBSERVER, ['--observe']);
    while (((await cluster.status(OBSERVER))?.height ?? 0) < blocks) {
      ok(cluster.pidOf(OBSERVER) !== undefined && performance.now() < deadline, 'the observer does not catch up');
      await pause(SYNC.pollMs);
    }
  });

  const caller = cluster.usage().get(OBSERVER)?.cpuSeconds ?? 0;
  await cluster.kill(OBSERVER, 'SIGTERM');
  return { seconds, cpuSeconds: { ...cpuSeconds, caller } };
}

const features: readonly Feature<History>[] = [
  idleCost('idle', size),
  wholeChain('read the chain', 'HTTP', (site, blocks) =>
    site.measure(() => readTransactions(deliverByHttp(site, 'start'), blocks)),
  ),
  wholeChain('follow', 'SDK', async (site, blocks) => {
    const client = await site.connectClient();
    return await site.measure(async () => {
      let height = 0;
      for await (const { header } of client.follow({ from: 1, to: blocks })) equal(header.height, ++height);
      equal(height, blocks);
    });
  }),
  wholeChain('follow', 'command', (site, blocks) =>
    site.measure(async () => {
      const output = await site.runCommand('follow', '--from', '1', '--to', `${blocks}`, '--json');
      equal(output.trimEnd().split('\n').length, blocks);
    }),
  ),
  wholeChain("an observer's first sync", 'node', measureFirstSync),
  {
    name: 'find a bundle',
    via: 'HTTP',
    size,
    unit: 'call',
    figure: 'wait',
    measure: (site) =>
      site.measureCalls(LOOKUPS, async () => {
        const digest = site.inputs.pick(site.digests);
        const { height } = await site.fetchJson<{ height: number }>(`/v1/bundles/${digest}`);
        equal(site.digests[height - 1], digest);
      }),
  },
  {
    name: 'find a bundle',
    via: 'command',
    size,
    unit: 'call',
    figure: 'time',
    measure: async (site) => ({ ...(await site.measureCommand(['why', site.digests[0]!], /decided/)), units: 1 }),
  },
  {
    name: 'fetch a receipt',
    via: 'HTTP',
    size,
    unit: 'call',
    figure: 'wait',
    async measure(site) {
      const positions = await site.listPositions();
      return await site.measureCalls(LOOKUPS, async () => {
        const { kind } = await site.fetchJson<{ kind: string }>(`/v1/receipts/${site.inputs.pick(positions)}`);
        equal(kind, 'receipt');
      });
    },
  },
  {
    name: 'verify receipts',
    via: 'command',
    size: [BLOCKS / 10, 'files'],
    unit: 'receipt',
    figure: 'time',
    async measure(site, count) {
      // Each receipt is of another block, so they share no signature.
      const positions = (await site.listPositions()).slice(-count);
      const names = positions.map((_, i) => `${i}.receipt`);
      for (const [i, position] of positions.entries())
        writeFileSync(site.pathOf(names[i]!), await site.fetchText(`/v1/receipts/${position}`));

      const lastFile = new RegExp(`\\b${count - 1}\\.receipt`);
      return { ...(await site.measureOfflineCommand(['verify', ...names, ...OFFLINE], lastFile)), units: count };
    },
  },
  wholeChain('audit export', 'command', (site, blocks) =>
    site.measureCommand(site.exportArguments('chain'), mentionOf(blocks)),
  ),
  wholeChain('verify a chain file', 'command', async (site, blocks) => {
    await site.ensureChainFile();
    return await site.measureOfflineCommand(['verify', 'chain', ...OFFLINE], mentionOf(blocks));
  }),
  wholeChain('audit forks', 'command', async (site, blocks) => {
    await site.ensureChainFile();
    return await site.measureOfflineCommand(['audit', 'forks', 'chain', 'chain', ...OFFLINE], mentionOf(blocks));
  }),
  wholeChain('backup --with-log', 'command', (site, blocks) =>
    site.measureCommand(['backup', MEMBER, '--out', 'backup', '--with-log'], mentionOf(blocks)),
  ),
  wholeChain('backup --check', 'command', async (site, blocks) => {
    await site.ensureBackup();
    return await site.measureOfflineCommand(['backup', '--check', 'backup'], mentionOf(blocks));
  }),
  wholeChain('restore', 'command', async (site, blocks) => {
    await site.ensureBackup();
    await site.cluster.kill(MEMBER, 'SIGTERM');
    try {
      return await site.measureCommand(['restore', 'backup', '--to', 'restored'], mentionOf(blocks));
    } finally {
      // The copy has never run, so the member may go on with its own directory.
      rmSync(site.pathOf('restored'), { recursive: true, force: true });
      await site.startMember();
    }
  }),
  {
    name: 'start, until ready',
    via: 'node',
    size,
    unit: 'start',
    figure: 'time',
    async measure(site) {
      await site.cluster.kill(MEMBER, 'SIGTERM');
      return { ...(await site.measure(() => site.startMember())), units: 1 };
    },
  },
];

export const history: Group<History> = {
  factor: 10,
  features,
  async start(options, scale) {
    const digests: string[] = [];
    const cluster = await startCluster(options, {
      async prepare({ directory, names }) {
        await forgeBlocks(directory, {
          blocks: BLOCKS * scale,
          transactionBytes: TRANSACTION_BYTES,
          makeTransaction: (bytes) => options.inputs.transaction(bytes),
          onBlock(height, { digest }) {
            digests[height - 1] = toHex(digest);
          },
        });
        copyForgedLog(directory, names.slice(1));
      },
    });
    return new History(cluster, options, digests);
  },
};
