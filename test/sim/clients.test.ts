// Everything that the simulator's clients submit can eventually be ordered.

import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { Random } from '../../lab/sim/random.ts';
import { PatientClient, type Service } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';

t.test('SES-3: a client whose session the chain has forgotten begins another one', async (t) => {
  let height = 0;
  const placed = new Map<string, number>();
  let said: SignedBundle[] = [];
  const looks: (() => void)[] = [];
  const service: Service = {
    genesis: new Cluster({ seed: 1 }).genesis,
    after: (_, run) => looks.push(run),
    live: () => [0],
    submit: (_, bundle) => said.push(bundle),
    height: () => height,
    positionOf: (digest) => placed.get(digest),
    acknowledge: () => {},
  };
  const habits = { everyMs: 10, ahead: 2, bytesMax: 64, validFor: 10, replay: 0, sessionBundles: 100, clients: 1 };
  new PatientClient(service, { name: 'alice', key: standInKey('alice'), random: new Random(1), habits });
  const look = () => {
    said = [];
    looks.shift()!(); // the client always schedules another check
    return said.map(({ session, sequence, validUntil }) => [session, sequence, Number(validUntil)]);
  };
  const orderFirst = (at: number) => placed.set(toHex(said[0]!.digest), at); // two bundles are in flight
  t.same(look(), [
    [1, 1, 10],
    [1, 2, 10],
  ]);
  orderFirst(1);
  height = 5;
  t.same(look(), [
    [1, 2, 10],
    [1, 3, 15],
  ]);
  orderFirst(6);
  height = 12;
  const anew = [
    [2, 1, 22],
    [2, 2, 22],
  ];
  t.same(look(), anew, 'bundle 3 is valid up to height 15, but nothing can follow bundle 2 above height 10');
});

t.test('LINK-40: a client that spreads its bundles gives them to different replicas', async (t) => {
  const asked = new Set<number>();
  const looks: (() => void)[] = [];
  const service: Service = {
    genesis: new Cluster({ seed: 1 }).genesis,
    after: (_, run) => looks.push(run),
    live: () => [0, 1, 2, 3],
    submit: (to) => asked.add(to),
    height: () => 0,
    positionOf: () => undefined,
    acknowledge: () => {},
  };
  const habits = {
    everyMs: 10,
    ahead: 8,
    bytesMax: 64,
    validFor: 10,
    replay: 0,
    sessionBundles: 100,
    clients: 1,
    spread: 1,
  };
  new PatientClient(service, { name: 'alice', key: standInKey('alice'), random: new Random(1), habits });
  looks.shift()!();
  t.ok(asked.size > 1);
});

t.test(
  'SES-12: after a client has stopped, the replacement of an expired bundle does not expire by time',
  async (t) => {
    let time = 1_000;
    const submitted: SignedBundle[] = [];
    const looks: (() => void)[] = [];
    const service: Service = {
      genesis: new Cluster({ seed: 1 }).genesis,
      after: (_, run) => looks.push(run),
      live: () => [0],
      submit: (_, bundle) => submitted.push(bundle),
      height: () => 1,
      timeAt: () => time,
      positionOf: () => undefined,
      acknowledge: () => {},
    };
    const habits = {
      everyMs: 10,
      ahead: 1,
      bytesMax: 64,
      validFor: 10,
      replay: 0,
      sessionBundles: 100,
      clients: 1,
      lifetimeMs: 500,
    };
    const client = new PatientClient(service, {
      name: 'alice',
      key: standInKey('alice'),
      random: new Random(1),
      habits,
    });
    const lookLater = () => {
      time += 1_000;
      looks.shift()!();
    };

    lookLater();
    lookLater();
    client.stop();
    lookLater();
    lookLater();
    t.same(
      submitted.map(({ session }) => session),
      [1, 2, 3, 3],
    );
  },
);
