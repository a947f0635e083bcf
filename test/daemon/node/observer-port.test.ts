// When an observer takes bundles, and what it knows right after a start.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { diagnose } from '../../../daemon/inspect/why/diagnosis.ts';
import { ObserverPort } from '../../../daemon/node/observer-port.ts';
import { asHeight, asMillis } from '../../../protocol/base/types.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { sha256 } from '../../support/core/epoch-world.ts';
import { block, entry, genesis } from '../../support/core/three-epochs.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';

t.test('[RLY-2] an observer that is cut off or behind takes nothing, and is not ready', async (t) => {
  const options = { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' } as const;
  const { log } = await openLogStore(new MemoryDisk().open(), options);
  const observer = new Observer({ crypto: native, genesis }, null);
  await log.write(observer.take(block(1), entry(1).certificate));
  let now = 0;
  const meter = { count() {}, gauge() {}, observe() {} };
  const port = await ObserverPort.open({ observer, genesis, log, meter, now: () => asMillis(now) });
  t.teardown(() => port.drain());
  t.equal(port.chainTime(), block(1).header.time, 'it knows the time before the next block comes');

  const serves = () => {
    const { ready } = diagnose({
      explanation: port.explain(),
      reach: port.memberReachability(),
      draining: false,
      writingMs: 0,
    });
    return [ready, port.submit(block(6).bundles[0]!)];
  };
  t.strictSame(serves(), [false, false], 'it reaches nobody');
  port.relay.countReachableMembers = () => ({ have: 3, need: 3, of: 4, isCutOff: false });
  port.recordSeenHeight(asHeight(2));
  t.strictSame(serves(), [false, false], 'it lacks a block from before its start');
  observer.take(block(2), entry(2).certificate);
  port.onBlocksApplied([entry(2)]);
  port.recordSeenHeight(asHeight(3));
  t.strictSame(serves(), [true, true], 'one block is on its way');
  now += port.document.parameters.viewTimeoutMs + 1;
  t.strictSame(serves(), [false, false], 'that block does not come');
});
