// The events that a client emits, for logs and metrics. The client handles each case itself, so none needs an answer.
// The emitter is written here because browsers lack Node's. Listeners run synchronously, inside the client's own code.

import type { Epoch, Height, View } from '../protocol/base/types.ts';

export interface ClientEvents {
  /** A replica proved its key and the connection works. */
  connected: { readonly replica: string };
  /** A working connection ended; it is tried again after a pause. */
  disconnected: { readonly replica: string; readonly code: string };
  /**
   * The node at this address did not prove the replica's key, or belongs to another chain. The client retries slowly.
   */
  refused: { readonly replica: string; readonly code: string };
  /** A replica sent what an honest one never sends, or withholds what others have; it is used last for a while. */
  suspected: { readonly replica: string; readonly code: string };
  /**
   * A stream's next blocks did not arrive in time: the link is slow, or the replica withholds them. The stream asks
   * the next node, and waits for `nextDeadlineMs`.
   */
  late: { readonly replica: string; readonly nextDeadlineMs: number };
  /** A new view, confirmed by a certificate or by f+1 replicas. */
  view: { readonly view: View; readonly primary: string };
  /** A higher certified head is known. At most one for each frame received. */
  head: { readonly height: Height };
  /** A new epoch was proved. `members` are the names of its members, by number. */
  epoch: { readonly epoch: Epoch; readonly members: readonly string[] };
  /**
   * A head that this client accepted is not in the chain that ended its epoch:
   * keys of that epoch have signed two histories.
   */
  fork: { readonly epoch: Epoch; readonly height: Height };
  /**
   * Bundles are signed under a new session,
   * since the one before ended by a final refusal (docs/reference/sdk.md, "Submitting").
   */
  session: { readonly session: number };
}

export type ClientEventName = keyof ClientEvents;
export type Listener<Name extends ClientEventName> = (event: ClientEvents[Name]) => void;

/** Listeners of one event; more are a leak in the caller. */
const listenersMax = 64;

export class Emitter {
  readonly #listeners = new Map<ClientEventName, Set<(event: never) => void>>();

  /** Returns the function that removes the listener. Throws a RangeError beyond 64 listeners of one event. */
  on<Name extends ClientEventName>(name: Name, listener: Listener<Name>): () => void {
    const set = this.#listeners.get(name) ?? new Set();
    if (set.size >= listenersMax) throw new RangeError(`more than ${listenersMax} listeners of '${name}'`);
    this.#listeners.set(name, set);
    set.add(listener);
    return () => set.delete(listener);
  }

  emit<Name extends ClientEventName>(name: Name, event: ClientEvents[Name]): void {
    const set = this.#listeners.get(name);
    if (set === undefined) return;
    for (const listener of [...set]) {
      // The cast: `on` put only listeners of this name into this set.
      (listener as Listener<Name>)(event);
    }
  }
}
