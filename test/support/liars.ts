// Byzantine replicas. A liar is an honest core whose input, output or clock is changed from outside. A liar has only
// its own key. The same lies run in the simulator and around the real daemon (test/e2e/adversaries.test.ts). For f
// colluding liars that see everything, see lab/sim/faults/conspiracy.ts.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { forged, Rivals, spoilt } from '../../lab/sim/faults/rivals.ts';
import { heardInstead } from '../../lab/sim/signing-facts.ts';
import type { Cluster } from '../../lab/sim/world/cluster.ts';
import { byzantineQuorums } from '../../protocol/base/quorum.ts';
import { asHash, asMillis, asReplicaId, asView, type ReplicaId } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Core, Input } from '../../protocol/core.ts';
import { encodePayload } from '../../protocol/wire/codec.ts';
import type { NewView, ReplicaMessage, SignedMessage, ViewChange } from '../../protocol/wire/replica-messages.ts';
import { nudged } from './wire/altered-messages.ts';

/** The actions that a liar has in addition to those of its core. */
export interface LiarWorld {
  readonly self: ReplicaId;
  readonly n: number;
  readonly genesis: Genesis;
  /** Blocks that conflict with the liar's own proposals. */
  readonly rivals: Rivals;
  /** Sends a message signed with the liar's key. */
  say(to: ReplicaId, message: ReplicaMessage): void;
  after(ms: number, run: () => void): void;
  /** Returns a number in [0, 1). */
  random(): number;
}

export interface Liar {
  /** Replaces an outgoing message; null drops it. Default: no change. */
  says?(to: ReplicaId, message: ReplicaMessage): ReplicaMessage | null;
  /** Replaces an input of the core; null drops it. */
  hears?(input: Input): Input | null;
  /** How far its clock is off, in milliseconds. */
  readonly clockOffMs?: number;
}

export type Lie = (world: LiarWorld) => Liar;

/** The number of old messages kept for each kind. */
const REMEMBERED_MAX = 64;

// ---- what is forged -------------------------------------------------------------------------------------------------

const altered = (signed: SignedMessage<ViewChange>, change: Partial<ViewChange>): SignedMessage<ViewChange> => {
  const message = { ...signed.message, ...change };
  return { ...signed, message, payload: encodePayload(message) };
};

/** [PBFT-NV-1] [PBFT-NV-2] Ways to forge a new-view from the view-changes, each with its refusal code. */
export const NEW_VIEW_FORGERIES: readonly {
  readonly name: string;
  readonly refused: string;
  forge(message: NewView): NewView;
}[] = [
  {
    name: 'leaves one out',
    refused: 'new-view-below-quorum',
    forge: (m) => ({ ...m, viewChanges: m.viewChanges.slice(1) }),
  },
  {
    name: 'shows one twice',
    refused: 'view-change-twice',
    forge: (m) => ({ ...m, viewChanges: [m.viewChanges[0]!, ...m.viewChanges.slice(0, -1)] }),
  },
  {
    name: 'hides what was prepared',
    refused: 'view-change-signature',
    forge: (m) => ({ ...m, viewChanges: m.viewChanges.map((vc) => altered(vc, { prepared: null, commit: null })) }),
  },
  {
    name: 'speaks for another',
    refused: 'view-change-signature',
    forge: (m) => ({
      ...m,
      viewChanges: m.viewChanges.map((vc, i, all) => ({ ...vc, sender: all[(i + 1) % all.length]!.sender })),
    }),
  },
  {
    name: 'takes them from another view',
    refused: 'view-change-position',
    forge: (m) => ({ ...m, viewChanges: m.viewChanges.map((vc) => altered(vc, { view: asView(m.view + 1) })) }),
  },
];

// ---- the lies -------------------------------------------------------------------------------------------------------

/** Sends one block to the lower half and another to the upper half, with matching votes (A1). */
const equivocates: Lie = ({ self, n, rivals }) => ({
  says(to, message) {
    if (to < n / 2) return message;
    if (message.kind === 'pre-prepare') return { ...message, block: rivals.of(message.block, self) ?? message.block };
    if (message.kind !== 'prepare' && message.kind !== 'commit') return message;
    return { ...message, hash: rivals.find(message.hash)?.hash ?? message.hash };
  },
});

/** Both blocks to everybody, one after the other. */
const contradicts: Lie = ({ self, rivals, say, after }) => ({
  says(to, message) {
    if (message.kind !== 'pre-prepare') return message;
    const rival = rivals.of(message.block, self);
    if (rival !== null) after(5, () => say(to, { ...message, block: rival }));
    return message;
  },
});

const silent: Lie = () => ({ says: () => null });

/** Withholds its proposals from the f replicas with the highest numbers (A6). */
const selective: Lie = ({ n }) => {
  const { f } = byzantineQuorums(n);
  return { says: (to, message) => (message.kind === 'pre-prepare' && to >= n - f ? null : message) };
};

/** Opens each of its views with the next forgery, and claims to hold no certificates (A8). */
const forgesNewViews: Lie = () => {
  let turn = 0;
  return {
    says(_, message) {
      if (message.kind === 'view-change') return { ...message, commit: null, prepared: null };
      if (message.kind !== 'new-view') return message;
      turn += 1;
      return NEW_VIEW_FORGERIES[turn % NEW_VIEW_FORGERIES.length]!.forge(message);
    },
  };
};

/** Another state at every checkpoint (A17). */
const wrongCheckpoints: Lie = ({ self }) => ({
  says: (_, message) =>
    message.kind === 'checkpoint' ? { ...message, stateDigest: asHash(new Uint8Array(32).fill(self + 1)) } : message,
});

const TRANSFER_KINDS: readonly string[] = ['blocks', 'block-data', 'checkpoint-proof', 'state-chunk'];

/** Sends forged blocks, unproven blocks and invalid state to replicas that catch up (A16). */
const liesInTransfer: Lie = ({ random, self }) => ({
  says(_, message) {
    switch (message.kind) {
      case 'blocks':
        return random() < 0.5
          ? { ...message, blocks: message.blocks.map(forged) }
          : { ...message, blocks: message.blocks.map(({ block }) => ({ block, certificate: null })), tail: null };
      case 'block-data':
        return { ...message, block: spoilt(message.block) };
      case 'state-chunk':
        return { ...message, bytes: new Uint8Array(72).fill(self) };
      default:
        return message;
    }
  },
});

const withholdsTransfer: Lie = () => ({
  says: (_, message) => (TRANSFER_KINDS.includes(message.kind) ? null : message),
});

/** Ignores the client whose bundle it received first (A5). */
const censors: Lie = () => {
  let victim: Uint8Array | null = null;
  const isLeftOut = ({ client }: { readonly client: Uint8Array }) => {
    victim ??= client;
    return equalBytes(victim, client);
  };
  return {
    hears(input) {
      if (input.type === 'bundle') return isLeftOut(input.bundle) ? null : input;
      if (input.type !== 'message' || !('bundles' in input.signed.message)) return input;
      const { message } = input.signed;
      const bundles = message.bundles.filter((bundle) => !isLeftOut(bundle));
      // Only the liar's own core receives this.
      return { ...input, signed: heardInstead(input.signed, { ...message, bundles }) };
    },
  };
};

const HOUR_MS = 3_600_000;

/** Single fields off by a little, and older values again, of every kind of message. */
const mutates: Lie = ({ genesis, random, say }) => {
  const older = new Map<string, ReplicaMessage[]>();
  return {
    says(to, message) {
      const before = older.get(message.kind) ?? [];
      older.set(message.kind, [...before.slice(1 - REMEMBERED_MAX), message]);
      const roll = random();
      const old = before[Math.floor(random() * before.length)];
      if (roll < 0.1 && old !== undefined) return old;
      if (roll < 0.2) say(to, nudged(message, genesis.initial, random));
      return roll < 0.5 ? nudged(message, genesis.initial, random) : message;
    },
  };
};

export const LIES = {
  equivocates,
  contradicts,
  silent,
  selective,
  'forges-new-views': forgesNewViews,
  'wrong-checkpoints': wrongCheckpoints,
  'lies-in-transfer': liesInTransfer,
  'withholds-transfer': withholdsTransfer,
  censors,
  /** A18. */
  'clock-ahead': (): Liar => ({ clockOffMs: HOUR_MS }),
  mutates,
} as const satisfies Record<string, Lie>;

export type LieName = keyof typeof LIES;

// ---- telling them ---------------------------------------------------------------------------------------------------

/** Applies a lie to a core's inputs and outgoing messages. */
export class LyingReplica {
  readonly #liar: Liar;
  readonly #rivals: Rivals;
  readonly #decided = new Map<number, string>();

  constructor(lie: Lie, world: Omit<LiarWorld, 'rivals'>) {
    this.#rivals = new Rivals(world.genesis);
    this.#liar = lie({ ...world, rivals: this.#rivals });
  }

  /** Patches the core's inputs and clock in place. */
  deceive(core: Core): void {
    const { hears, clockOffMs = 0 } = this.#liar;
    const step = core.step.bind(core);
    core.step = (inputs, now) => {
      for (const input of inputs)
        if (input.type === 'message' && input.signed.message.kind === 'pre-prepare')
          this.#rivals.know(input.signed.message.block);
      const heard = hears === undefined ? inputs : inputs.flatMap((input) => hears(input) ?? []);
      const ready = step(heard, asMillis(now + clockOffMs));
      for (const { block } of ready.deliver) {
        this.#rivals.know(block);
        this.#decided.set(block.header.height, toHex(block.hash));
      }
      return { ...ready, wakeAt: asMillis(ready.wakeAt - clockOffMs) };
    };
  }

  /** Returns the message to send to this peer instead; null drops it. */
  says(to: ReplicaId, message: ReplicaMessage): ReplicaMessage | null {
    if (this.#liar.says === undefined) return message;
    if (message.kind === 'pre-prepare') {
      this.#rivals.know(message.block);
      this.#rivals.follow(this.#decided);
    }
    return this.#liar.says(to, message);
  }
}

/** From now on, and until its process ends, this replica of the cluster lies. Several may, each for itself. */
export function lieIn(cluster: Cluster, id: number, lie: Lie): void {
  const liar = new LyingReplica(lie, {
    self: asReplicaId(id),
    n: cluster.nodes.length,
    genesis: cluster.genesis,
    say: (to, message) => cluster.inject(id, to, message),
    after: (ms, run) => cluster.after(ms, run),
    random: () => cluster.random.next(),
  });
  const { core } = cluster.nodes[id]!;
  if (core !== null) liar.deceive(core);
  const { tamper } = cluster;
  cluster.tamper = (from, to, message) => {
    const said = tamper === null ? message : tamper(from, to, message);
    return from === id && said !== null ? liar.says(to, said) : said;
  };
}
