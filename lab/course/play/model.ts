// The network of the small models of the papers (paxos-model.ts, raft-model.ts, pbft-model.ts), which the course plays.
//
// synod's cores differ from the papers in places, and never break a rule on request. A student needs both: the paper's
// own algorithm, and the fork that follows from a wrong choice. So the course has models, and says so on each page.
// They share no code with protocol/, and nothing but the course uses them.
//
// A switch in protocol/ would put an unsafe path into every replica, and a drawn animation could show something that
// the rules do not allow. The price: the rules of each protocol are written twice, and only tests with random faults
// keep the models right. A visitor can answer a model's questions, but cannot act freely in its picture.
//
// A model runs in *beats*. A message that is sent in one beat arrives at the end of that beat, or is lost. A *story*
// (stories.ts) plays the environment: it says who begins something, who crashes, and which connections are cut. The
// answers, the logs and the decisions come from the paper's rules.
//
// Each beat is kept as a `Picture`. A part of a story ends in the middle of a beat, so that its last messages can be
// read, and the next part goes on from there.
//
// Example: `model.prepare(0, 3); model.tick()` ends with the promises on their way to node-0.

import type { MessageLook, Wallet } from './moment.ts';
import type { Picture, ReplicaPicture } from './picture.ts';
import { connectionName, DELAY_MS } from './play.ts';

/** A full timer lasts this many beats. */
export const TIMER_BEATS = 8;

export interface ModelOptions {
  readonly n: number;
  /** The number of slots that the logs show. */
  readonly slots: number;
  /** The owners of the wallets, which all wait for the same coin. */
  readonly wallets?: readonly string[];
}

/** What a model says about a server. The other fields of the picture have defaults. */
export type ServerLook = Pick<ReplicaPicture, 'role' | 'state'> & Partial<ReplicaPicture>;

/** Returns the look of a message. `label` and `detail` are the two lines that its sender says. */
export const said = (label: string, detail = '', value = '', shape: MessageLook['shape'] = 'label'): MessageLook => ({
  ...{ shape, label, detail, value, isInvented: false },
});

export abstract class Model<Message> {
  /** The servers whose state the visitor must not see, because the server that chooses cannot see it either. */
  veiled: readonly number[] = [];
  protected readonly down = new Set<number>();
  protected abstract readonly slotWord: Picture['slotWord'];
  protected readonly hasPrepares: boolean = false;
  readonly #options: ModelOptions;
  readonly #cut = new Set<string>();
  readonly #beats: Picture[] = [];
  #flying: { readonly from: number; readonly to: number; readonly message: Message }[] = [];
  #from = 0;

  constructor(options: ModelOptions) {
    this.#options = options;
  }

  protected abstract get ids(): number[];
  protected abstract receive(id: number, from: number, message: Message): void;
  protected abstract lookOfMessage(message: Message): MessageLook;
  protected abstract lookOfServer(id: number, slots: readonly number[]): ServerLook;
  /** Runs at the end of each beat, after the messages have arrived. */
  protected afterBeat(): void {}

  protected get beat(): number {
    return this.#beats.length;
  }

  /** The first and last time of the story's latest part, in ms. A beat lasts as long as a message of a real run. */
  get span(): readonly [from: number, to: number] {
    return [this.#from, (this.beat + 0.5) * DELAY_MS];
  }

  /** Begins the next part of the story, with the arrival of the messages that are on their way. */
  beginPart(): void {
    this.#from = this.span[1];
    this.tick();
  }

  tick(beats = 1): void {
    for (let left = beats; left > 0; left--) {
      this.#beats.push(this.#picture());
      const arriving = this.#flying.filter((each) => !this.#isLost(each));
      this.#flying = [];
      // A server hears its nearest neighbours in the circle first.
      const { length } = this.ids;
      const distance = (a: number, b: number) => Math.min(Math.abs(a - b), length - Math.abs(a - b));
      arriving.sort((a, b) => distance(a.from, a.to) - distance(b.from, b.to));
      for (const { from, to, message } of arriving) this.receive(to, from, message);
      this.afterBeat();
    }
  }

  /** Runs until no message is on its way. */
  settle(): void {
    while (this.#flying.length > 0) this.tick();
  }

  /** Stops a server, which keeps its disk. The messages that it was about to send are lost. */
  crash(id: number): void {
    this.down.add(id);
    this.#flying = this.#flying.filter(({ from }) => from !== id);
  }

  restart(id: number): void {
    this.down.delete(id);
  }

  /** Cuts each connection between the two groups. By default the second group is all other servers. */
  cut(group: readonly number[], others = this.ids.filter((id) => !group.includes(id))): void {
    for (const a of group) for (const b of others) this.#cut.add(connectionName(a, b));
  }

  repair(): void {
    this.#cut.clear();
  }

  /** Returns the picture at a time in ms, by default at the end. */
  pictureAt(at = this.span[1]): Picture {
    const picture = this.#beats[Math.floor(at / DELAY_MS)] ?? this.#picture();
    const share = (at % DELAY_MS) / DELAY_MS;
    return {
      ...picture,
      messages: picture.messages.map((message) => ({ ...message, share })),
      replicas: picture.replicas.map((it) => ({ ...it, timer: it.timer && it.timer - share / TIMER_BEATS })),
    };
  }

  /** A server's message to itself takes a beat too, because its roles are separate agents in the papers. */
  protected send(from: number, receivers: readonly number[], message: Message): void {
    for (const to of receivers) this.#flying.push({ from, to, message });
  }

  #isLost({ from, to }: { readonly from: number; readonly to: number }): boolean {
    return this.down.has(to) || this.#cut.has(connectionName(from, to));
  }

  #picture(): Picture {
    const slots = Array.from({ length: this.#options.slots }, (_, index) => index + 1);
    const blank = { block: '', isDecided: false, prepares: [], commits: [], timer: null };
    const replicas = this.ids.map((id): ReplicaPicture => {
      const isDown = this.down.has(id);
      return {
        ...{ ...blank, isDown, isLiar: false, log: [], ...this.lookOfServer(id, slots) },
        ...(this.veiled.includes(id) && { ...blank, block: '?', state: '', log: 'unknown' }),
        ...(isDown && { ...blank, role: 'down', state: '' }),
      };
    });
    const decided = slots.map((_, index) => {
      const cells = replicas.map(({ log }) => (typeof log === 'string' ? null : log[index]));
      return new Set(cells.flatMap((cell) => (cell?.isDecided ? cell.value : [])));
    });
    const owners = this.#options.wallets ?? [];
    const paid = owners.filter((owner) => decided.some((values) => values.has(`pay ${owner}`)));
    const stateOf = (owner: string): Wallet['state'] => {
      if (this.veiled.length > 0) return 'unknown';
      if (paid.length === 0) return 'waiting';
      return paid.includes(owner) ? 'paid' : 'refused';
    };
    return {
      replicas,
      messages: this.#flying.map(({ from, to, message }) => ({
        ...{ ...this.lookOfMessage(message), from, to, share: 0, isLost: this.#isLost({ from, to }) },
      })),
      wallets: owners.map((owner) => ({ owner, state: stateOf(owner) })),
      cut: [...this.#cut],
      slots,
      slotWord: this.slotWord,
      forkedAt: slots.find((_, index) => decided[index]!.size > 1) ?? null,
      hasPrepares: this.hasPrepares,
    };
  }
}
