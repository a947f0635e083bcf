// The one budget for all that a replica sends on request. pbft/broadcast.test.ts has the relays.

import t from 'tap';
import { asHeight, asReplicaId } from '../../../protocol/base/types.ts';
import { ack, receive, sized, UPLINK } from '../../support/core/batches.ts';
import { connected, disconnected, near, proposals } from '../../support/core/pbft-kit.ts';
import { heard, type Out, report, resentKinds, type Solo, type Step, small, T } from '../../support/core/solo.ts';

t.setTimeout(0);

const request = (peer: number, from = 1) =>
  heard(peer, { kind: 'fetch-blocks', from: asHeight(from), to: asHeight(from) });
const answered = (peer: number, bytes = 0): Step => ({ type: 'answered', peer: asReplicaId(peer), bytes });
const served = ({ serve }: Out) => serve.map(({ request }) => ('from' in request ? request.from : null));

/**
 * Returns a function that lets peers ask without end, for answers of these sizes. Probes are acknowledged after
 * `queueMs`. The function returns the part of U that each peer got.
 */
function asking(solo: Solo, sizes: readonly number[]) {
  solo.holders = [];
  const acks = new Map<number, Step[]>();
  return (ms: number, queueMs: number): number[] => {
    const got = sizes.map(() => 0);
    const step = (...inputs: Step[]) => {
      const { send, serve } = solo.all(...inputs);
      for (const { message } of send)
        if (message.kind === 'batch')
          acks.set(
            solo.now + queueMs,
            solo.others.map((id) => heard(id, ack(message.flight))),
          );
      for (const { to } of serve) {
        got[to]! += sizes[to]!;
        step(answered(to, sizes[to]));
      }
    };
    for (const end = solo.now + ms; solo.now < end; solo.now += 10) {
      const status = solo.status();
      step(
        ...solo.others.map((id) => heard(id, status)),
        ...sizes.map((_, peer) => request(peer)),
        ...(acks.get(solo.now) ?? []),
      );
    }
    return got.map((bytes) => bytes / ms / UPLINK);
  };
}

t.test('[BUDGET-1] on a full uplink the peers share a quarter of U equally, however much each asks for', async (t) => {
  for (const sizes of [[5_000], [20_000, 4_000, 8_000]]) {
    const run = asking(near(), sizes);
    run(2 * T, 300);
    for (const part of run(8 * T, 300)) t.ok(Math.abs(4 * part * sizes.length - 1) < 0.15, `${part} of U`);
  }
});

t.test('[BUDGET-1] [BUDGET-4] a large answer holds up no vote, and a relay only until it has left', async (t) => {
  const solo = near();
  solo.all(...proposals([solo.block()]), request(2));
  const wanted = [receive(solo, 1)];
  const out = solo.all(answered(2, 150_000), connected(2), request(2), ...solo.reports([2], { wanted }));
  t.strictSame([out.serve, resentKinds(out, 'prepare').length, resentKinds(out, 'batch').length], [[], 1, 0]);
  const later = solo.wait(400);
  t.strictSame([later.serve, resentKinds(later, 'batch').length], [[], 1], 'the answer is not paid yet');
});

/** Returns a replica that has decided so many blocks since its peers were near, and has then had these inputs. */
function aheadBy(blocks: number, ...inputs: Step[]): Solo {
  const solo = near({ parameters: small });
  for (let i = 0; i < blocks; i++) solo.decide(solo.block());
  solo.all(...inputs);
  return solo;
}

/**
 * Returns a function that lets peer 2 want relays and ask for blocks without end, while it stays at height 0.
 * The function returns the bytes of the answers in some time, in T of the budget's rate.
 */
function fetchingBesideRelays(solo: Solo) {
  solo.holders = [];
  const wanted = Array.from({ length: 200 }, () => receive(solo, 1, [sized(solo, 20_000)]));
  solo.hear(2, solo.status({ height: asHeight(0), report: report({ wanted }) }));

  return (ms: number): number => {
    const statuses = solo.others.map((id) => heard(id, solo.status(id === 2 ? { height: asHeight(0) } : {})));
    let bytes = 0;
    for (const end = solo.now + ms; solo.now < end; solo.now += 10) {
      if (solo.all(...statuses, request(2)).serve.length === 0) continue;
      bytes += 50_000;
      solo.all(answered(2, 50_000));
    }
    return bytes / ((T * UPLINK) / 4);
  };
}

t.test('[BUDGET-3] beside relays, the answers run ahead of the budget once, and then get their weight', async (t) => {
  const answersIn = fetchingBesideRelays(aheadBy(small.window, disconnected(2), connected(2)));
  const first = answersIn(6 * T);
  const later = answersIn(9 * T);
  t.ok(first > 7 && first < 10, `${first}`);
  t.ok(later > 0.5 && later < 2, `${later}`);
});

t.test('[BUDGET-3] answers run ahead for a peer that falls far behind, but not if it connects so', async (t) => {
  const fallenBehind = fetchingBesideRelays(aheadBy(small.window + 1))(6 * T);
  const returned = fetchingBesideRelays(aheadBy(small.window + 1, disconnected(2), connected(2)))(6 * T);
  t.ok(fallenBehind > 7 && fallenBehind < 10, `${fallenBehind}`);
  t.ok(returned > 0.5 && returned < 2, `${returned}`);
});

t.test('[BUDGET-3] a peer that connects again with unpaid answers need not wait until they are paid', async (t) => {
  const solo = aheadBy(small.window + 1, answered(2, 100_000), disconnected(2), connected(2));
  const first = fetchingBesideRelays(solo)(6 * T);
  t.ok(first > 6, `${first}`);
});

t.test('[BUDGET-3] a late status of a closed connection gives the next one no right to run ahead', async (t) => {
  const solo = aheadBy(small.window + 1, disconnected(2));
  solo.all(heard(2, solo.status()), connected(2));
  const first = fetchingBesideRelays(solo)(6 * T);
  t.ok(first > 0.5 && first < 2, `${first}`);
});

t.test('[BUDGET-1] a peer gains no budget by connecting again', async (t) => {
  const solo = near();
  solo.all(...proposals([solo.block()]));
  const resent = Array.from({ length: 100 }, () => solo.all(disconnected(2), connected(2)).resend).flat();
  t.ok(resent.length > 0 && resent.length < 50, `${resent.length} votes`);
});

t.test('[BUDGET-2] the rate rises while no queue shows, and falls back when one does', async (t) => {
  const run = asking(near(), [20_000]);
  const [free] = run(4 * T, 10);
  t.ok(free! > 1, `${free} of U`);
  run(6 * T, 300);
  const [full] = run(4 * T, 300);
  t.ok(full! > 0.2 && full! < 0.3, `${full} of U`);
});

t.test("[BUDGET-3] a peer's requests are served one at a time, in order, and a repeated one once", async (t) => {
  const solo = near();
  t.strictSame(served(solo.all(...[1, 2, 2, 3].map((from) => request(1, from)), request(2, 9))), [1, 9]);
  t.strictSame(
    [1, 2, 3].map(() => served(solo.all(answered(1)))),
    [[2], [3], []],
  );
});

t.test('[BUDGET-3] a request for one block is dropped if the peer has decided that height meanwhile', async (t) => {
  const solo = near();
  const { hash } = solo.block();
  const byHash = [7, 8].map((height) => heard(1, { kind: 'fetch-block', height: asHeight(height), hash }));
  solo.all(request(1), ...byHash);
  const { serve } = solo.all(heard(1, solo.status({ height: asHeight(7) })), answered(1));
  t.match(serve, [{ request: { kind: 'fetch-block', height: 8 } }]);
});

t.test('[BUDGET-3] only a few requests wait, and neither for long nor beyond their connection', async (t) => {
  const servedAfter = (between: (solo: Solo) => unknown) => {
    const solo = near();
    solo.all(...Array.from({ length: 200 }, (_, i) => request(1, i + 1)));
    between(solo);
    let count = 0;
    for (; solo.all(answered(1)).serve.length > 0; solo.now += 5) count += 1;
    return count;
  };
  const waiting = servedAfter(() => {});
  t.ok(waiting > 0 && waiting < 100, `${waiting}`);
  t.equal(
    servedAfter((solo) => solo.wait(20 * T)),
    0,
  );
  t.equal(
    servedAfter((solo) => solo.all(disconnected(1), connected(1))),
    0,
  );
});
