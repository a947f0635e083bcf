// The messages of `GET /v1/events`, from a replica or from `synod console`. Only types and constants, so the page can import this file.
// Each server-sent event is unnamed, and its data is one `Update` in JSON. Times are ms since 1970 by the sender's clock. Hashes are hex.
// Members are identified by name, because ids change with the epoch.

/** The first update of a connection has at most this many entries. */
export const RING_ENTRIES_MAX = 512;
/** The usual time between two updates. */
export const UPDATE_MS = 500;

export interface Update {
  /** True for the first update of a connection: forget all earlier entries. */
  readonly first: boolean;
  readonly picture: Picture;
  /** The entries since the last update, oldest first. Under load, blocks are sampled, so heights may have gaps. */
  readonly entries: readonly FeedEntry[];
}

/** The present state, which replaces the previous picture. */
export interface Picture {
  readonly at: number;
  /** `replica`: the unverified view of the node `name`. `console`: the signed answers of all replicas, verified. */
  readonly source: { readonly kind: 'replica' | 'console'; readonly name: string };
  readonly chain: { readonly name: string; readonly chainId: string; readonly protocol: string };
  /** `stopped`: nothing is ordered. `warning`: there is a cause, but ordering continues. */
  readonly level: 'well' | 'warning' | 'stopped';
  /** The sentence of `synod why`, and what to do. */
  readonly headline: string;
  readonly action: string | null;
  readonly causes: readonly Finding[];
  readonly quorum: number;
  readonly mayFail: number;
  /** In the order of their ids. */
  readonly members: readonly Seat[];
  readonly epoch: number;
  readonly view: number;
  /** Null between views. */
  readonly primary: string | null;
  readonly head: { readonly height: number; readonly hash: string };
  /** The bundles in the pool. `oldestMs` is null if none waits. */
  readonly waiting: { readonly bundles: number; readonly oldestMs: number | null };
  /** Codes: `proven-faulty`, `accused`, `false-picture`, `disputed-picture`, `fork`. */
  readonly accusations: readonly Finding[];
  /** Future trouble. Codes: `disk`, `clock`, `versions`, `keys`. */
  readonly warnings: readonly Finding[];
  readonly changes: readonly ChangeUnderWay[];
}

export interface Finding {
  readonly code: string;
  readonly who: readonly string[];
  readonly words: string;
}

/** One member. Null means unknown: a replica knows less about its peers than `synod console` does. */
export interface Seat {
  readonly name: string;
  readonly publicKey: string;
  /** The epoch in which the member got this key. */
  readonly keyEpoch: number;
  readonly state: 'voting' | 'not-voting' | 'away' | 'faulty';
  /** The member's own headline. */
  readonly words: string | null;
  readonly view: number | null;
  readonly height: number | null;
  readonly hash: string | null;
  /** For how long a higher block has been known. 0 at the head. */
  readonly behindMs: number | null;
  readonly heardMsAgo: number | null;
  /** The member's votes arrived for `heard` of the last `of` sampled blocks. */
  readonly votes: { readonly heard: number; readonly of: number } | null;
  readonly version: string | null;
  readonly clockOffMs: number | null;
  readonly diskLow: boolean;
  readonly diskFreeBytes: number | null;
}

export interface ChangeUnderWay {
  /** `pool`: submitted, but not yet ordered. `file`: from `synod console --change`. */
  readonly from: 'pool' | 'file';
  /** The epoch that the change would begin. */
  readonly epoch: number;
  readonly words: readonly string[];
  /** The operators with a valid signature, and those without. `need` signatures are required. */
  readonly signed: readonly string[];
  readonly unsigned: readonly string[];
  readonly need: number;
}

export type FeedEntry = { readonly at: number } & (
  | {
      readonly type: 'block';
      readonly height: number;
      readonly hash: string;
      readonly proposer: string;
      readonly transactions: number;
    }
  /** A sampled bundle was decided at `at`, `ms` after its submission. */
  | { readonly type: 'commit'; readonly height: number; readonly ms: number }
  | { readonly type: 'view-change'; readonly view: number; readonly reason: string }
  | { readonly type: 'view'; readonly view: number; readonly primary: string }
  | { readonly type: 'epoch'; readonly epoch: number }
);

// For a digest or a receipt, the page asks the same server: /v1/explain/{place}, /v1/genesis and /v1/epochs.
