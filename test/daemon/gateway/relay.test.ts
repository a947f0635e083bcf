// An observer's relay among members that lie, refuse, stay silent and disappear. The test plays the connections and
// the clock. test/e2e/observers.test.ts has real nodes.

import { mock } from 'node:test';
import t, { type Test } from 'tap';
import type { Client } from '../../../client/client.ts';
import type { ReplicaConnection } from '../../../client/net/replica-connection.ts';
import { native } from '../../../crypto/native.ts';
import { TimeAccount } from '../../../daemon/access/budget.ts';
import { Relay } from '../../../daemon/gateway/relay.ts';
import { asHeight, asMillis } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { grantsAtStart, withGrantChange } from '../../../protocol/engine/grants.ts';
import type { BundleAdmission } from '../../../protocol/wire/client-messages.ts';
import { world } from '../../support/sockets/gateway-world.ts';
import * as fixture from '../../support/wire/fixtures.ts';

const { document, members } = fixture;
const bundleOf = (sequence: number, label = 'a') => fixture.bundle(sequence, [fixture.text(label)], fixture.client, 0);
/** Returns a bundle that is too large for a light load. The SDK's session number s prefers member s mod 4. */
const largeBundle = (session: number, sequence = 1) =>
  fixture.bundle(sequence, [new Uint8Array(16_000).fill(1)], fixture.client, session);
const OWN = { awaitsAcceptance: false };

/** Returns a relay with four members and one source. Member 1 is the primary. */
function relayed(t: Test) {
  mock.timers.enable({ apis: ['setInterval'] });
  t.teardown(() => mock.timers.reset());
  let now = 0;
  const heard: string[] = [];
  const nodes = [...members, null].map((member, serial) => {
    const node = {
      member,
      serial,
      name: member?.name ?? 'source',
      open: true,
      claim: { quarantined: false },
      unsentBytes: 0,
    };
    const counted = {
      ...node,
      claimedTime: null as number | null,
      copies: 0,
      frames: [] as Buffer[],
      sendFrame(frame: Uint8Array): void {
        counted.copies = counted.frames.push(Buffer.from(frame));
      },
    };
    return counted;
  });
  const chainState = new ChainState({ crypto: native, genesis: fixture.genesisWith() });
  const relay = new Relay({
    chainState: () => chainState,
    onAdmission: (_, code) => heard.push(code),
    meter: { count() {}, gauge() {}, observe() {} },
    now: () => asMillis(now),
  });
  let listener: Parameters<Client['onAdmission']>[0] = () => {};
  const client = {
    nodes,
    epochs: { last: document },
    head: () => ({ primary: members[1]!.name }),
    on() {},
    onAdmission: (given: typeof listener) => (listener = given),
  };
  relay.attachClient(client as unknown as Client); // the relay uses only these parts
  return {
    relay,
    chainState,
    nodes,
    heard,
    /** Returns the nodes that have got the bundle. */
    carriersOf: ({ signature }: SignedBundle) =>
      nodes.flatMap(({ frames }, node) => (frames.some((frame) => frame.includes(Buffer.from(signature))) ? node : [])),
    copies: () => nodes.map(({ copies }) => copies),
    say: (node: number, { digest }: SignedBundle, code: BundleAdmission['code'], height = 0) =>
      listener(nodes[node] as unknown as ReplicaConnection, { digest, code, height: asHeight(height) }),
    pass(ms: number, each = () => {}) {
      for (const end = now + ms; now < end; each()) {
        now += 100;
        mock.timers.tick(100);
      }
    },
  };
}

t.test('[RLY-3] [RLY-5] one member cannot make a bundle look held, and a held one is not sent again', async (t) => {
  const { relay, nodes, heard, copies, say, pass } = relayed(t);
  const bundle = bundleOf(1);
  relay.submit(bundle);
  t.strictSame(copies(), [1, 1, 0, 0, 0]);
  say(1, bundle, 'pooled');
  say(1, bundle, 'known');
  say(3, bundle, 'pooled');
  relay.submit(bundle);
  t.strictSame(heard, [], 'member 3 has not got the bundle');
  pass(5_000);
  t.strictSame(copies(), [1, 1, 1, 1, 0], 'a silent member gets one copy');
  say(2, bundle, 'pooled');
  t.strictSame(heard, ['pooled']);
  say(3, bundle, 'busy');
  pass(5_000);
  t.strictSame(copies(), [1, 1, 1, 1, 0]);
  nodes[2]!.serial = 9;
  pass(7_000);
  t.strictSame(copies(), [1, 1, 2, 2, 0], 'a holder has restarted, and stays silent');
});

/** Returns a relay under a heavy load of its own bundles. */
function loaded(t: Test) {
  const world = relayed(t);
  let sessions = 0;

  /** Submits bundles in new sessions, which their carriers pool. */
  const submit = (count: number) =>
    Array.from({ length: count }, () => {
      const bundle = largeBundle(sessions++);
      world.relay.submit(bundle, OWN);
      for (const node of world.carriersOf(bundle)) world.say(node, bundle, 'pooled');
      return bundle;
    });

  /** Returns the members that get new bundles now. */
  const membersInUse = () => {
    const bundles = submit(4);
    world.relay.onBundlesDecided(bundles);
    return [...new Set(bundles.flatMap(world.carriersOf))].sort();
  };
  return { ...world, submit, membersInUse };
}

t.test('[RLY-5] each bundle of a heavy load goes to one member, and a faster member gets more', async (t) => {
  const { relay, submit, copies, heard } = loaded(t);
  const bundles = submit(8);
  t.strictSame([copies(), heard, relay.uplinkLoad().isFull], [[2, 2, 2, 2, 0], [], true]);

  relay.onBundlesDecided([bundles[3]!, bundles[7]!]);
  bundles.push(...submit(2));
  t.strictSame(copies(), [2, 2, 2, 4, 0]);

  relay.onBundlesDecided(bundles);
  t.match(relay.uplinkLoad(), { isFull: false, waitingBytes: 0 });
});

t.test('[RLY-5] small bundles stop being a light load if they are many, or if uplinks are full', async (t) => {
  const { relay, carriersOf, say, pass } = relayed(t);
  let session = 0;
  const copiesOfNext = (queuedAt = 0) => {
    const bundle = fixture.bundle(1, [new Uint8Array(1_000).fill(1)], fixture.client, session++);
    relay.submit(bundle, OWN);
    for (const node of carriersOf(bundle).slice(0, queuedAt)) say(node, bundle, 'queued');
    relay.onBundlesDecided([bundle]);
    return carriersOf(bundle).length;
  };

  t.match(Array.from({ length: 30 }, () => copiesOfNext()).join(''), /^2+1+$/);
  pass(2_000);
  t.strictSame([copiesOfNext(1), copiesOfNext(2), copiesOfNext()], [2, 2, 1], 'one member alone is not believed');
});

t.test('[RLY-3] [RLY-5] with `wait=accepted`, f+1 members get the bundle at once, and no more', async (t) => {
  const { relay, carriersOf, heard, say, pass } = relayed(t);
  const bundle = largeBundle(2);
  relay.submit(bundle, { awaitsAcceptance: true });
  for (const node of [2, 3]) say(node, bundle, 'queued');
  pass(5_000);
  t.strictSame([carriersOf(bundle), heard], [[2, 3], []]);

  for (const node of [2, 3]) say(node, bundle, 'pooled');
  t.strictSame([heard, relay.uplinkLoad().waitingBytes], [['pooled'], 0]);
});

t.test('[RLY-5] a session uses one member, and moves in its order if that member dies', async (t) => {
  const { relay, nodes, copies } = relayed(t);
  for (const sequence of [1, 2, 3]) relay.submit(largeBundle(3, sequence));
  t.strictSame(copies(), [0, 0, 0, 3, 0]);

  nodes[3]!.open = false;
  relay.submit(largeBundle(3, 4));
  t.strictSame(copies(), [4, 0, 0, 3, 0]);
  t.ok(nodes[3]!.frames.every((frame, index) => frame.equals(nodes[0]!.frames[index]!)));
});

t.test('[RLY-5] sessions that prefer one member first take the idle members', async (t) => {
  const { relay, copies } = relayed(t);
  for (const sequence of [1, 2]) for (const session of [1, 5, 9, 13, 17]) relay.submit(largeBundle(session, sequence));
  t.strictSame(copies(), [2, 4, 2, 2, 0]);
});

t.test('[RLY-5] a bundle whose connection ends is hedged at once', async (t) => {
  const { nodes, submit, copies, pass } = loaded(t);
  submit(1);
  nodes[0]!.open = false;
  pass(100);
  t.strictSame(copies(), [1, 1, 1, 0, 0]);
});

t.test('[RLY-8] a member that drops a bundle is avoided, and for longer the next time', async (t) => {
  const { relay, submit, carriersOf, membersInUse, pass } = loaded(t);
  for (const pauseMs of [5_000, 10_000]) {
    const [dropped, ...others] = submit(4);
    relay.onBundlesDecided(others);
    pass(1_000);
    t.strictSame(carriersOf(dropped!), [0]);
    pass(100);
    t.strictSame(carriersOf(dropped!), [0, 1]);
    relay.onBundlesDecided([dropped!]);

    pass(pauseMs - 100);
    t.strictSame(membersInUse(), [1, 2, 3]);
    pass(100);
    t.strictSame(membersInUse(), [0, 1, 2, 3]);
  }
});

t.test('[RLY-8] a member that is much slower than the others is avoided, although it is never late', async (t) => {
  const { relay, submit, copies, membersInUse, pass } = loaded(t);
  for (let round = 0; round < 4; round++) {
    const bundles = submit(4);
    pass(100);
    relay.onBundlesDecided(bundles.slice(1));
    pass(700);
    relay.onBundlesDecided(bundles);
  }
  t.strictSame(copies(), [4, 4, 4, 4, 0]);
  t.strictSame(membersInUse(), [1, 2, 3]);
});

t.test('[RLY-8] if all honest members are slow, no copy is sent for ten seconds', async (t) => {
  const { relay, submit, carriersOf, membersInUse, pass } = loaded(t);
  const [atLiar, ...waiting] = submit(4);
  const counts = () => waiting.map((bundle) => carriersOf(bundle).length);
  relay.onBundlesDecided([atLiar!]);
  pass(10_000);
  t.strictSame(counts(), [1, 1, 1]);

  pass(100);
  t.strictSame(counts(), [2, 2, 2]);
  t.strictSame(membersInUse(), [0, 1, 2, 3]);
});

t.test('[RLY-8] a member cannot hold a session by ordering one bundle now and then', async (t) => {
  const { relay, carriersOf, say, pass } = relayed(t);
  const bundles = [1, 2, 3].map((sequence) => largeBundle(0, sequence));
  for (const bundle of bundles) {
    relay.submit(bundle);
    say(0, bundle, 'pooled');
  }
  pass(900);
  relay.onBundlesDecided(bundles.slice(0, 1));
  pass(400);
  t.strictSame(bundles.map(carriersOf), [[0], [0, 1], [0, 1]]);
});

t.test('[RLY-8] a refusal counts against a member only if the bundle is then ordered', async (t) => {
  const { relay, carriersOf, membersInUse, say, pass } = loaded(t);
  const invalid = largeBundle(100);
  const successor = largeBundle(100, 2);
  for (const bundle of [invalid, successor]) relay.submit(bundle);
  pass(2_000, () => {
    for (const node of carriersOf(invalid)) say(node, invalid, 'app-refused');
    for (const node of carriersOf(successor)) say(node, successor, 'pooled');
  });
  t.strictSame([membersInUse(), relay.uplinkLoad().waitingBytes], [[0, 1, 2, 3], 0]);

  const valid = largeBundle(104);
  relay.submit(valid);
  say(0, valid, 'app-refused');
  pass(100);
  t.strictSame(carriersOf(valid), [0, 1, 2]);
  relay.onBundlesDecided([valid]);
  t.strictSame(membersInUse(), [1, 2, 3]);
});

for (const own of [OWN, undefined])
  t.test(`[RLY-8] a slow member cannot keep all bundles of a lone ${own ? 'HTTP' : 'SDK'} user`, async (t) => {
    const { relay, carriersOf, submit, pass } = loaded(t);
    let session = 100;
    /** Sends one bundle after another, each of which prefers member 0. Returns how many that member has delayed. */
    const countDelayed = () => {
      let delayed = 0;
      for (let count = 0; count < 20; count++, session += 4) {
        const bundle = largeBundle(session);
        relay.submit(bundle, own);
        const isDelayed = carriersOf(bundle).includes(0);
        delayed += Number(isDelayed);
        pass(isDelayed ? 900 : 100);
        relay.onBundlesDecided([bundle]);
      }
      return delayed;
    };
    t.ok(countDelayed() <= 5, 'the others have never been measured');

    pass(60_000);
    const stalled = submit(4);
    pass(9_000);
    relay.onBundlesDecided(stalled);
    pass(10_100);
    t.ok(countDelayed() <= 5, 'the others were last measured during a view change');
  });

t.test('[RLY-8] a slow member is not excused by a fast bundle now and then', async (t) => {
  const { relay, submit, carriersOf, membersInUse, pass } = loaded(t);
  for (const delayMs of [800, 800, 800, 0, 800]) {
    const bundles = submit(4);
    pass(100);
    relay.onBundlesDecided(bundles.filter((bundle) => !carriersOf(bundle).includes(0)));
    pass(delayMs);
    relay.onBundlesDecided(bundles);
  }
  t.strictSame(membersInUse(), [1, 2, 3]);
});

t.test('[RLY-8] a member cannot attract bundles by losing them and coming back', async (t) => {
  const { relay, nodes, submit, membersInUse, pass } = loaded(t);
  const lost = submit(1);
  nodes[0]!.claim.quarantined = true;
  pass(100);
  nodes[0]!.claim.quarantined = false;
  relay.onBundlesDecided(lost);
  t.strictSame(membersInUse(), [1, 2, 3], 'after a claim of quarantine');

  const bundles = submit(3);
  nodes[3]!.serial = 9;
  pass(100);
  relay.onBundlesDecided(bundles);
  t.strictSame(membersInUse(), [1, 2], 'after a new connection');
});

t.test('[RLY-5] a member and a user cannot fill the send window with bundles that nobody can order', async (t) => {
  const { relay, chainState, carriersOf, say, pass } = relayed(t);
  chainState.nextSequence = () => 2;
  const early = [3, 4, 5, 6, 7, 8].map((sequence) => largeBundle(0, sequence));
  for (const bundle of early) relay.submit(bundle);
  t.ok(relay.uplinkLoad().isFull);

  pass(1_000, () => {
    for (const bundle of early)
      for (const node of carriersOf(bundle)) say(node, bundle, node === 0 ? 'queued' : 'pooled');
  });
  t.notOk(relay.uplinkLoad().isFull);
});

t.test('[RLY-4] no refusal by members ends a bundle for certain, and retransmission ends', async (t) => {
  const { relay, heard, copies, say, pass } = relayed(t);
  const bundle = bundleOf(1);
  relay.submit(bundle);
  const codes = ['expired', 'sequence-gap', 'mempool-full', 'mempool-full'] as const;
  const refuse = () => {
    for (const [node, code] of codes.entries()) say(node, bundle, code);
  };
  pass(59_000, refuse);
  t.strictSame(heard, []);
  pass(60_000, refuse);
  t.strictSame([heard, relay.mempool.bundles, relay.uplinkLoad().waitingBytes], [['busy'], 0, 0]);
  t.ok(Math.max(...copies()) < 25, String(copies()));
});

t.test('[RLY-4] `app-refused` needs f+1 members that are not ahead; low disks refuse new bundles', async (t) => {
  const { relay, heard, say, pass } = relayed(t);
  const bundle = bundleOf(1);
  relay.submit(bundle);
  pass(1_000, () => {
    say(0, bundle, 'app-refused');
    say(1, bundle, 'app-refused', 1);
    for (const node of [2, 3]) say(node, bundle, 'disk-low');
  });
  relay.submit(bundleOf(2));
  t.strictSame(heard, ['disk-low']);
  pass(4_000, () => {
    for (const node of [0, 1]) say(node, bundle, 'app-refused');
  });
  t.strictSame(heard, ['disk-low', 'app-refused']);
});

t.test('[RLY-2] a source carries bundles without a quorum of members, if it reaches one itself', async (t) => {
  const { relay, nodes, heard, copies, say } = relayed(t);
  nodes[0]!.open = false;
  nodes[2]!.claim.quarantined = true;
  const bundle = bundleOf(1);
  relay.submit(bundle);
  say(4, bundle, 'pooled');
  t.strictSame([copies(), heard, relay.countReachableMembers().isCutOff], [[0, 0, 0, 0, 1], ['pooled'], false]);
  nodes[4]!.claim.quarantined = true;
  t.strictSame(relay.countReachableMembers(), { have: 2, need: 3, of: 4, isCutOff: true });
});

t.test("[RLY-6] a known key pays no surcharge for its users' new sessions", async (t) => {
  const observer = fixture.keyOf(fixture.filled(0x31));
  /** Returns the surcharges for two bundles that open sessions, as a multiple of a session's price. */
  const surchargesWith = async (isKnown: boolean) => {
    const { client, gateway, replica } = await world(t);
    const issuer = fixture.replicas[0]!.publicKey;
    const grant = { issuer, client: observer.publicKey, share: 1, end: 2 ** 50, epoch: 0, serial: 1 };
    if (isKnown) replica.lists = withGrantChange(grantsAtStart({ ...document, issuers: [issuer] }), grant, 0);
    const connection = await client(observer);
    await connection.settled();
    const surcharge = mock.method(TimeAccount.prototype, 'surcharge');
    for (const label of ['one user', 'another']) {
      connection.submit(bundleOf(1, label));
      await connection.next('admissions');
    }
    const micros = surcharge.mock.calls.reduce((sum, call) => sum + call.arguments[0], 0);
    surcharge.mock.restore();
    return micros / gateway.budget.prices.session;
  };
  t.equal(await surchargesWith(true), 0);
  t.ok((await surchargesWith(false)) > members.length);
});

t.test("[BLK-11] an observer takes the median of a quorum's times, or else its source's time", async (t) => {
  const { relay, nodes } = relayed(t);
  const timeOf = (...times: (number | null)[]) => {
    for (const [index, node] of nodes.entries()) node.claimedTime = times[index] ?? null;
    return relay.medianSignedTime();
  };
  t.equal(timeOf(9_000, 500, 501, 502, 9_000), 501, 'a fast member and a source move nothing');
  t.equal(timeOf(1, 500, 501), 500, 'nor does a slow member, while another one is away');
  t.equal(timeOf(9_000, 500), null, 'two members are too few');
  t.equal(timeOf(9_000, null, null, null, 500), 500);
});
