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
import { grantsAtStart, withChange } from '../../../protocol/engine/grants.ts';
import type { BundleAdmission } from '../../../protocol/wire/client-messages.ts';
import { world } from '../../support/sockets/gateway-world.ts';
import * as fixture from '../../support/wire/fixtures.ts';

const { document, members } = fixture;
const bundleOf = (sequence: number, label = 'a') => fixture.bundle(sequence, [fixture.text(label)]);

/** Returns a relay with four members and one source. Member 1 is the primary. */
function relayed(t: Test) {
  mock.timers.enable({ apis: ['setInterval'] });
  t.teardown(() => mock.timers.reset());
  let now = 0;
  const heard: string[] = [];
  const nodes = [...members, null].map((member, serial) => {
    const node = { member, serial, name: member?.name, open: true, claim: { quarantined: false }, unsentBytes: 0 };
    const counted = {
      ...node,
      claimedTime: null as number | null,
      copies: 0,
      sendFrame: (): number => (counted.copies += 1),
    };
    return counted;
  });
  const chainState = new ChainState({ crypto: native, genesis: fixture.genesisWith() });
  const relay = new Relay({
    chainState: () => chainState,
    admission: (_, code) => heard.push(code),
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
  relay.use(client as unknown as Client); // the relay uses only these parts
  return {
    relay,
    nodes,
    heard,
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
  pass(5_000);
  t.strictSame(copies(), [1, 1, 2, 2, 0], 'a holder has restarted');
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
  t.strictSame([heard, relay.mempool.bundles, relay.uplink().waitingBytes], [['busy'], 0, 0]);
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
  t.strictSame([copies(), heard, relay.reach().isCutOff], [[0, 0, 0, 0, 1], ['pooled'], false]);
  nodes[4]!.claim.quarantined = true;
  t.strictSame(relay.reach(), { have: 2, need: 3, of: 4, isCutOff: true });
});

t.test("[RLY-6] a known key pays no surcharge for its users' new sessions", async (t) => {
  const observer = fixture.keyOf(fixture.filled(0x31));
  /** Returns the surcharges for two bundles that open sessions, as a multiple of a session's price. */
  const surchargesWith = async (isKnown: boolean) => {
    const { client, gateway, replica } = await world(t);
    const issuer = fixture.replicas[0]!.publicKey;
    const grant = { issuer, client: observer.publicKey, share: 1, end: 2 ** 50, epoch: 0, serial: 1 };
    if (isKnown) replica.lists = withChange(grantsAtStart({ ...document, issuers: [issuer] }), grant, 0);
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
    return relay.signedTime();
  };
  t.equal(timeOf(9_000, 500, 501, 502, 9_000), 501, 'a fast member and a source move nothing');
  t.equal(timeOf(1, 500, 501), 500, 'nor does a slow member, while another one is away');
  t.equal(timeOf(9_000, 500), null, 'two members are too few');
  t.equal(timeOf(9_000, null, null, null, 500), 500);
});
