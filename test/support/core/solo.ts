// One core, driven step by step, for the tests of rules.

import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import type { Certificate, VotePhase } from '../../../protocol/base/certificate.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asEpoch, asHash, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { type Block, type BlockHeader, blockHash, encodeHeader } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis, GenesisDocument } from '../../../protocol/chain/genesis.ts';
import type { Audience, Input, Ready } from '../../../protocol/core.ts';
import { ChainState, type Extension } from '../../../protocol/engine/chain-state.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import { nameOf } from '../../../protocol/pbft/lanes.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import type {
  BundleBatch,
  LaneReport,
  NewView,
  PrePrepare,
  ReplicaMessage,
  ReplicaPledge,
  Status,
  Verified,
  ViewChange,
  Vote,
} from '../../../protocol/wire/replica-messages.ts';
import { asVerified } from '../../../protocol/wire/replica-messages.ts';

export const text = (value: string) => Buffer.from(value);
export const epoch = asEpoch(0);
export const T = 500;

export type Step = Input;
export type Out = Ready;
type PledgeOf<K> = K extends Vote['kind'] ? Vote : Extract<ReplicaPledge, { kind: K }>;

export const signatureOf = (id: number) => new Uint8Array(64).fill(id + 1);
export const said = <M extends ReplicaMessage>(sender: number, message: M): Verified<M> =>
  asVerified({
    sender: asReplicaId(sender),
    message,
    payload: encodePayload(message),
    signature: signatureOf(sender),
  });
export const heard = (sender: number, message: ReplicaMessage): Step => ({
  type: 'message',
  signed: said(sender, message),
});

/** The test supplies the peers' messages. The core's own pledges come back at once, unless the test holds them back. */
export class Solo {
  readonly genesis;
  readonly self: number;
  readonly core: Pbft;
  readonly quorum: number;
  /** The peers' chain, which builds the blocks that they propose. */
  readonly chainState: ChainState;
  readonly chain: Extension[] = [];
  readonly client: SimClient;
  now = 1_700_000_000_000;
  /** Everything this replica ever pledged, in order. */
  readonly pledged: ReplicaPledge[] = [];
  /** The receivers of the last request of each kind. */
  readonly asked = new Map<ReplicaMessage['kind'], Audience>();
  /** Holds the core's writes. */
  readonly disk = new SimDisk();
  /** The peers that acknowledge and pass each batch of this replica at once. Null: all. */
  holders: readonly number[] | null = null;

  constructor({
    n = 4,
    self = 3,
    parameters = {},
    recovery = { log: null, guard: { view: asView(0), led: null, lock: null } },
    now,
    issuers,
    genesis = settingOf(n, parameters, { issuers }).genesis,
  }: {
    /** If given, it has `n` members. */
    genesis?: Genesis;
    issuers?: string[];
    n?: number;
    self?: number;
    parameters?: GenesisDocument['parameters'];
    recovery?: CoreRecovery;
    now?: number;
  } = {}) {
    this.genesis = genesis;
    this.self = self;
    this.now = now ?? this.now;
    this.quorum = byzantineQuorums(n).quorum;
    this.client = new SimClient(this.genesis, 'alice');
    this.chainState = new ChainState({ crypto: native, genesis: this.genesis });
    this.core = new Pbft(
      { genesis: this.genesis, self: asReplicaId(self), crypto: native },
      recovery,
      asMillis(this.now),
    );
  }

  get others(): number[] {
    return this.genesis.initial.members.map(({ id }) => Number(id)).filter((id) => id !== this.self);
  }

  connect(peers = this.others): this {
    this.all(...peers.map((peer): Step => ({ type: 'connected', peer: asReplicaId(peer) })));
    return this;
  }

  /** Takes one step. Pledges are recorded, but not fed back. */
  step(...inputs: Step[]): Out {
    const out = this.core.step(inputs, asMillis(this.now));
    this.pledged.push(...out.pledges.map(({ pledge }) => pledge));
    for (const { to, message } of out.send) this.asked.set(message.kind, to);
    this.disk.write(out.records);
    return out;
  }

  /** Steps until nothing follows any more, as a machine with instant disks would. */
  all(...inputs: Step[]): Out {
    let all: Out | undefined;
    for (let next: Step[] = inputs; all === undefined || next.length > 0;) {
      const out = this.step(...next);
      next = out.pledges.map(({ pledge }): Step => ({ type: 'own', signed: said(this.self, pledge) }));
      next.push(...this.#answers(out));
      if (out.lead !== null) next.unshift({ type: 'leading', view: out.lead });
      all = all === undefined ? out : join(all, out);
    }
    return all;
  }

  #answers({ send }: Out): Step[] {
    return send.flatMap(({ to, message }) => {
      if (message.kind !== 'batch') return [];
      const { flight, bundles } = message;
      const peers = (to === 'all' ? this.others : [to].flat()).filter((peer) => this.holders?.includes(peer) ?? true);
      return [
        ...(flight > 0 ? peers.map((peer) => heard(peer, { kind: 'ack', epoch, flight })) : []),
        ...(bundles.length > 0 ? this.reports(peers, { passed: [batchName(this.self, message)] }) : []),
      ];
    });
  }

  /** Returns a status with this report from each of the peers. */
  reports(peers: readonly number[], more: Partial<LaneReport>): Step[] {
    const status = this.status({ report: report(more) });
    return peers.map((peer) => heard(peer, status));
  }

  hear(sender: number, message: ReplicaMessage): Out {
    return this.all(heard(sender, message));
  }

  /** Advances time by heartbeats. The peers in `alive` send their status. */
  wait(ms: number, { alive = this.others, ahead = {} }: { alive?: number[]; ahead?: Partial<Status> } = {}): Out {
    let all = this.all();
    const end = this.now + ms;
    while (this.now < end) {
      this.now = Math.min(end, this.now + 50);
      all = join(all, this.all(...alive.map((id) => heard(id, this.status(ahead)))));
    }
    return all;
  }

  status(more: Partial<Status> = {}): Status {
    const { view, height, hash, stable } = this.core.explain();
    return {
      kind: 'status',
      epoch,
      view,
      active: true,
      height,
      hash,
      stable,
      lowest: asHeight(1),
      time: asWallTime(this.now),
      voting: true,
      diskLow: false,
      suspects: false,
      ...more,
    };
  }

  /** The next block of the others' chain. */
  block({
    bundles = [this.client.bundle([text('x')])],
    proposer = 0,
    time = this.now,
  }: {
    bundles?: SignedBundle[];
    proposer?: number;
    time?: number;
  } = {}): Block {
    const extension = this.chainState.build(this.chain, {
      bundles,
      time: asWallTime(time),
      proposer: asReplicaId(proposer),
    });
    if (extension === null) throw new Error('none of these bundles may stand there');
    this.chain.push(extension);
    return extension.block;
  }

  pledgesOf<K extends ReplicaPledge['kind']>(kind: K): PledgeOf<K>[] {
    return this.pledged.filter((pledge) => pledge.kind === kind) as PledgeOf<K>[]; // as its kind says
  }

  prepares(): string[] {
    return this.pledgesOf('prepare').map((vote) => `${vote.view}/${vote.height}`);
  }

  commits(): string[] {
    return this.pledgesOf('commit').map((vote) => `${vote.view}/${vote.height}`);
  }

  /** Everybody votes as they should until this block is decided. */
  decide(block: Block, view = 0): Out {
    const from = this.others;
    const primary = view % this.genesis.initial.members.length;
    return this.all(
      ...(primary === this.self ? [] : [heard(primary, proposal(block, view))]),
      ...from.filter((id) => id !== primary).map((id) => heard(id, vote('prepare', block, view))),
      ...from.map((id) => heard(id, vote('commit', block, view))),
    );
  }

  certificate(phase: VotePhase, block: Block, view = 0, by = [0, 1, 2, 3, 4, 5, 6].slice(0, this.quorum)): Certificate {
    const { height } = block.header;
    const signatures = by.map((id) => ({ replica: asReplicaId(id), signature: signatureOf(id) }));
    return { phase, epoch, view: asView(view), height, hash: block.hash, signatures };
  }

  /** A quorum of view-changes, the first ones with what they hold. */
  newView(view: number, held: Partial<Pick<ViewChange, 'commit' | 'prepared'>>[] = []): NewView {
    const viewChanges = Array.from({ length: this.quorum }, (_, id) => said(id, viewChange(view, held[id])));
    return { kind: 'new-view', epoch, view: asView(view), viewChanges };
  }

  get view(): string {
    const { view, phase } = this.core.explain();
    return `${view}${phase === 'view-change' ? '?' : ''}`;
  }
}

export function join(a: Out, b: Out): Out {
  return {
    records: [...a.records, ...b.records],
    pledges: [...a.pledges, ...b.pledges],
    lock: b.lock ?? a.lock,
    lead: b.lead ?? a.lead,
    ended: b.ended ?? a.ended,
    readmit: b.readmit ?? a.readmit,
    send: [...a.send, ...b.send],
    resend: [...a.resend, ...b.resend],
    serve: [...a.serve, ...b.serve],
    deliver: [...a.deliver, ...b.deliver],
    admissions: [...a.admissions, ...b.admissions],
    reads: [...a.reads, ...b.reads],
    refusals: [...a.refusals, ...b.refusals],
    evidence: [...a.evidence, ...b.evidence],
    events: [...a.events, ...b.events],
    wakeAt: b.wakeAt,
  };
}

export const proposal = (block: Block, view = 0): PrePrepare => ({
  kind: 'pre-prepare',
  epoch,
  view: asView(view),
  block,
});
export const vote = (kind: VotePhase, block: Block, view = 0): Vote => ({
  kind,
  epoch,
  view: asView(view),
  height: block.header.height,
  hash: block.hash,
});
export const viewChange = (
  view: number,
  { commit = null, prepared = null }: Partial<Pick<ViewChange, 'commit' | 'prepared'>> = {},
): ViewChange => ({ kind: 'view-change', epoch, view: asView(view), commit, prepared });
export const batchName = (owner: number, batch: BundleBatch) => nameOf(native, asReplicaId(owner), batch);
export const report = (more: Partial<LaneReport> = {}): LaneReport => ({
  held: [],
  passed: [],
  wanted: [],
  wasFull: false,
  lacksCompactBlocks: false,
  newViewFrom: null,
  ...more,
});
export const codes = (out: Out) => out.refusals.map(({ code }) => code);
export const sentKinds = (out: Out, kind: ReplicaMessage['kind']) =>
  out.send.filter(({ message }) => message.kind === kind);
export const resentKinds = (out: Out, kind: ReplicaMessage['kind']) =>
  out.resend.filter(({ signed }) => signed.message.kind === kind);

/** The block with another header: what a faulty proposer would sign. */
export function altered(block: Block, changes: Partial<BlockHeader>, bundles = block.bundles): Block {
  const header = { ...block.header, ...changes };
  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(native.sha256, headerBytes), bundles };
}

export const other = (byte: number) => asHash(new Uint8Array(32).fill(byte));

/** Checkpoints soon, and blocks enough to see them. */
export const small = { checkpointInterval: 4, window: 2 };

/** The next blocks of the others' chain. */
export function history(solo: Solo, count: number): Block[] {
  return Array.from({ length: count }, () => solo.block());
}
