// Recoveries (docs/explain/adr/0013-recovery.md) by rules and files, without a network.
// epochs/recovery.test.ts has the network.
// Suite: long, background.

import { join } from 'node:path';
import t from 'tap';
import { collectLatestCertificates } from '../../../cli/reconfigure/memory-file.ts';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { ReceiptMaker } from '../../../daemon/gateway/receipt-maker.ts';
import { transactionReceipts } from '../../../daemon/http/committed.ts';
import { loadAndUpdateEpochs, writeEpochs } from '../../../daemon/node/epoch-files.ts';
import { openOwnLog } from '../../../daemon/node/own-log.ts';
import { openGuard } from '../../../keys/guard/guard.ts';
import { freezeEpoch, inspectSignState, moveFreezeBack, recordLogLoss } from '../../../keys/guard/sign-state-file.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInCrypto } from '../../../lab/sim/world/signatures.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHeight, asView, type Hash, type Height } from '../../../protocol/base/types.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { epochOfLog } from '../../../protocol/engine/begin-epoch.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { planRecovery, type RecoveryEvidence } from '../../../protocol/engine/recovery-plan.ts';
import {
  buildTransactionReceipt,
  controlVerdict,
  EpochChain,
  judgeRecovery,
  verifyDecided,
  verifyTransactionReceipt,
} from '../../../protocol/verify/verify.ts';
import type { WireReceipt } from '../../../protocol/wire/client-messages.ts';
import { reuseOrEncodeBody } from '../../../protocol/wire/codec.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import {
  controlFor,
  type Draft,
  EpochWorld,
  encodeEnd,
  opened,
  recovering,
  rekey,
  sha256,
} from '../../support/core/epoch-world.ts';
import { memoryOfLog } from '../../support/core/memories.ts';
import { load, torment } from '../../support/core/torment.ts';
import { A, B, commit, freshGuard, newPath, optionsFor, prepare, secret, start } from '../../support/guard-kit.ts';
import { testdir } from '../../support/testdir.ts';

/** SEEDS=n sets the number of seeds. */
const SEEDS = Array.from({ length: Number(process.env.SEEDS ?? 4) }, (_, i) => i + 1);

t.setTimeout(0);

type Entry = EpochWorld['blocks'][number];
const codeOf = (value: object): unknown => ('refused' in value ? value.refused : 'ok');
const abc = ['a', 'b', 'c'];
const quiet = { debug() {}, info() {}, warn() {}, error() {} } as unknown as Parameters<typeof openOwnLog>[1]['logger'];

/** Prepared, and nobody knows whether it was decided. */
const prepared = (world: EpochWorld, { block, epoch }: Entry, view = 0): Certificate =>
  world.prepare(block, epoch, view);

interface Recovered {
  readonly control: Bytes;
  readonly link: Bytes;
  readonly hash: Hash;
}

/** At this block; c and d have lost their memories, and get these keys. */
function recover(
  world: EpochWorld,
  base: Entry,
  draft: Partial<Draft> = {},
  [c, d] = ['c2', 'd2'],
  certificate = prepared(world, base),
): Recovered {
  const { headerBytes, header } = base.block;
  const changes = recovering(base.epoch, headerBytes, certificate, rekey('c', c!), rekey('d', d!));
  const body = { validUntil: header.height };
  const control = controlFor(base.epoch, { changes, by: abc, joins: { [c!]: 0, [d!]: 0 }, body, ...draft });
  return { control, link: encodeEnd(base.epoch, { headerBytes, certificate, control }), hash: opened(control).digest };
}

const accepting = (genesis: Genesis, ...recoveries: Hash[]): Genesis => ({ ...genesis, recoveries });
const chainOf = (genesis: Genesis, ...links: Bytes[]) => {
  const epochs = new EpochChain({ genesis, crypto: native });
  return { epochs, codes: links.map((link) => codeOf(epochs.add(link))) };
};

t.test('[REC-21] [REC-22] [REC-23] operators end an epoch at a prepared block, for those who accept it', async (t) => {
  const world = new EpochWorld(['a', 'b', 'c', 'd'], { policy: { signatures: 4 } });
  world.idle(5);
  const base = world.blocks[3]!;
  const { control, link, hash } = recover(world, base);
  t.strictSame(chainOf(world.genesis, link).codes, ['recovery-unknown'], 'signed is not accepted');
  const { epochs, codes } = chainOf(accepting(world.genesis, hash), link, link);
  t.strictSame(codes, ['ok', 'ok'], 'whatever the policy says; again is no harm');
  t.equal(epochs.last.epoch, 1);
  t.same(epochs.last.start, { height: 4, hash: base.block.hash });
  t.strictSame(epochs.recoveriesUpTo(asEpoch(1)).map(toHex), [toHex(hash)]);
  t.strictSame(epochs.recoveriesUpTo(asEpoch(0)), []);

  // Too few signatures, wrong signers, or signatures of something else.
  const refused = (draft: Partial<Draft>, at = base) => {
    const bad = recover(world, at, draft);
    return chainOf(accepting(world.genesis, bad.hash), bad.link).codes[0];
  };
  t.equal(refused({ by: ['a', 'b'] }), 'epoch-control', 'two of four operators');
  t.equal(refused({ by: [...abc, 'x'] }), 'epoch-control', 'somebody who is no operator');
  t.equal(refused({ joins: { c2: 0 } }), 'epoch-control', 'a new key that nobody holds');
  t.equal(refused({ body: { epoch: asEpoch(1) } }), 'certificate-epoch', 'for another epoch');
  const alone = new EpochWorld(['a', 'b', 'c', 'd'], { policy: { signatures: 1 } }).idle(2);
  const lonely = recover(alone, alone.blocks[1]!, { by: ['a'] });
  t.strictSame(chainOf(accepting(alone.genesis, lonely.hash), lonely.link).codes, ['epoch-control'], 'policy: 1');

  // A recovery at a block that no quorum prepared, or that differs from the signed one.
  const forged = new EpochWorld().idle(4).blocks[3]!.block;
  const weak = { ...prepared(world, base), signatures: prepared(world, base).signatures.slice(1) };
  const linkWith = (headerBytes: Bytes, certificate: Certificate) =>
    chainOf(accepting(world.genesis, hash), encodeEnd(base.epoch, { headerBytes, certificate, control })).codes[0];
  t.equal(linkWith(base.block.headerBytes, weak), 'certificate-below-quorum');
  t.equal(linkWith(world.blocks[2]!.block.headerBytes, prepared(world, world.blocks[2]!)), 'epoch-control');
  t.not(linkWith(forged.headerBytes, prepared(world, base)), 'ok');

  // A recovery is not a transaction: it cannot be ordered or reused.
  t.equal(controlVerdict(world.bundle(control), native, world.epoch), 'unfit');
  t.match(world.chainState.controlProblem(world.bundle(control), base.block.header.height), {
    refused: 'control-recovery',
  });
  t.match(
    judgeRecovery(native.sha256, epochs.last, opened(control)),
    { refused: 'control-epoch' },
    'in the epoch that it began',
  );
  const other = recover(world, world.blocks[4]!);
  t.strictSame(chainOf(accepting(world.genesis, hash, other.hash), link, other.link).codes, ['ok', 'epoch-fork']);
});

t.test('[REC-22] [REC-23] what a verifier believes on either side of a recovery', async (t) => {
  const world = new EpochWorld();
  world.idle(6);
  const [, , below, base, above] = world.blocks as [Entry, Entry, Entry, Entry, Entry];
  const { link, hash } = recover(world, base);
  const genesis = accepting(world.genesis, hash);
  const { epochs } = chainOf(genesis, link);
  const verdict = ({ block }: Entry, certificate: Certificate, links: Bytes[] = []) =>
    codeOf(verifyDecided({ headerBytes: block.headerBytes, links, certificate }, { genesis, crypto: native, epochs }));
  t.equal(verdict(base, base.certificate), 'ok');
  t.equal(verdict(base, prepared(world, base)), 'ok', 'the recovery decides what was only prepared');
  t.equal(verdict(below, prepared(world, base), [base.block.headerBytes]), 'ok', 'and all that is below');
  t.equal(verdict(below, prepared(world, below)), 'certificate-phase', 'no other prepared block');
  t.equal(verdict(above, above.certificate), 'certificate-span', 'a certified block that the recovery has left out');
  t.ok(epochs.rulesOutBlock({ epoch: asEpoch(0), height: above.block.header.height, hash: above.block.hash }));
  const { last } = epochs;
  world.recover(last);
  world.idle(1);
  const after = world.blocks.at(-1)!;
  t.equal(verdict(after, after.certificate), 'ok');

  // A second recovery happens, and old keys sign another end of the first epoch.
  const again = recover(world, after, {}, ['c3', 'd3']);
  const twice = chainOf(accepting(world.genesis, hash, again.hash), link, again.link);
  t.strictSame(twice.codes, ['ok', 'ok']);
  t.strictSame(twice.epochs.recoveriesUpTo(asEpoch(2)), [hash, again.hash]);
  t.strictSame(chainOf(genesis, link, again.link).codes, ['ok', 'recovery-unknown'], 'each is accepted for itself');
  const rival = new EpochWorld();
  rival.idle(4).end({ changes: [rekey('a', 'a2')], by: abc, joins: { a2: 0 } });
  t.strictSame(chainOf(genesis, link, rival.links[0]!).codes, ['ok', 'epoch-fork']);
  t.strictSame(chainOf(genesis, rival.links[0]!, link).codes, ['ok', 'epoch-fork']);

  // As files.
  const receiptOf = ({ block }: Entry, certificate: Certificate): WireReceipt => ({
    digest: block.bundles[0]!.digest,
    headerBytes: block.headerBytes,
    links: [],
    certificate,
    firstTransaction: 0,
    transactionCount: 1,
    proof: [],
    inclusion: null,
  });
  const context = { genesis, crypto: native, epochs };
  for (const [entry, certificate] of [
    [base, prepared(world, base)],
    [after, after.certificate],
  ] as const) {
    const file = buildTransactionReceipt(
      receiptOf(entry, certificate),
      context,
      entry.block.bundles[0]!.transactions,
      0,
    );
    t.match(file, { recoveries: [toHex(hash)] }, 'it tells of the recovery');
    const delivered = new ReceiptMaker(native.sha256, { block: entry.block, links: [], certificate }).receiptAt(0)!;
    t.same(transactionReceipts(delivered, { first: 0, count: 1 }, epochs), [file], 'the HTTP API gives the same');
    const verified = (json: object, of: Genesis) =>
      verifyTransactionReceipt(JSON.stringify(json), { genesis: of, crypto: native, epochs: chainOf(of).epochs });
    t.match(verified(file, genesis), { recoveries: [hash], height: entry.block.header.height });
    t.equal(codeOf(verified(file, world.genesis)), 'recovery-unknown');
    t.equal(codeOf(verified({ ...file, recoveries: undefined }, genesis)), 'receipt-trust', 'and cannot hide it');
  }
});

t.test('[REC-31] the block that began an epoch is a base, also twice in a row', async (t) => {
  const world = new EpochWorld();
  world.idle(3).end({ changes: [rekey('a', 'a2')], by: abc, joins: { a2: 0 } });
  const first = world.links[0]!;
  const last = world.blocks[3]!;
  const { genesis, epoch } = world;
  const once = recover(world, { ...last, epoch }, {}, ['c2', 'd2'], last.certificate);
  const { epochs, codes } = chainOf(accepting(genesis, once.hash), first);
  t.notOk(epochs.hasProof(once.link), 'its block is known as an end, but of another epoch');
  t.strictSame([...codes, codeOf(epochs.add(once.link))], ['ok', 'ok']);
  t.match(epochs.last, { epoch: 2, start: epoch.start });
  t.ok(epochs.hasProof(once.link));
  const twice = recover(world, { ...last, epoch: epochs.last }, {}, ['c3', 'd3'], last.certificate);
  const told = accepting(genesis, once.hash, twice.hash);
  const all = chainOf(told, first, once.link, twice.link);
  t.strictSame(all.codes, ['ok', 'ok', 'ok']);

  const refused = (entry: Entry, certificate: Certificate) => {
    const bad = recover(world, { ...entry, epoch }, {}, ['c2', 'd2'], certificate);
    return chainOf(accepting(genesis, bad.hash), first, bad.link).codes[1];
  };
  t.equal(refused(world.blocks[2]!, world.blocks[2]!.certificate), 'certificate-epoch', 'no block below the start');
  t.equal(refused(last, prepared(world, last)), 'certificate-phase');
  const weak = { ...last.certificate, signatures: last.certificate.signatures.slice(1) };
  t.equal(refused(last, weak), 'certificate-below-quorum');

  // One write takes a log through both recoveries.
  const dir = testdir(t);
  const config = { dataDir: dir, epochsFile: join(dir, 'epochs'), retainBlocks: 'all' } as const;
  const kv = await openStore(join(dir, 'log'));
  const own = await openOwnLog(kv, { config, genesis: told, floor: null, logger: quiet });
  const observer = new Observer({ crypto: native, genesis }, null);
  for (const { block, certificate } of world.blocks) await own.log.write(observer.take(block, certificate));
  await own.log.write(observer.applyRecoveries(all.epochs));
  const document = epochOfLog(sha256, genesis, await own.log.recover());
  t.same([document.hash, observer.head.epoch], [all.epochs.last.hash, 0]);
  const kept = await loadAndUpdateEpochs({
    path: config.epochsFile,
    genesis: told,
    log: own.log,
    document,
    logger: quiet,
  });
  t.equal(kept.last.epoch, 1, 'without the file, the log proves what it can');
  await own.log.close();

  const file = ({ block, certificate }: Entry) => ({
    file: 'a',
    memory: memoryOfLog('a', block.header.height),
    found: [{ certificate, header: block.headerBytes }],
  });
  const atStart = { epoch: { epoch: 3 }, base: { certificate: { height: 4 } } };
  t.match(planRecovery(all.epochs, [file(last)], native), { ...atStart, lost: { length: 0 } });
  const older = { epoch: { epoch: 0 }, base: { certificate: { height: 3 } }, lost: { length: 3 } };
  t.match(planRecovery(all.epochs, [file(world.blocks[2]!)], native), older, 'no log reaches the later epochs');
  t.equal(planRecovery(all.epochs, [], native).base, null);
});

t.test('[REC-20] a frozen key signs nothing more in its epoch, and anything in the next', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  const batch = { lock: A, log: start };
  await guard.recordPledges({ ...batch, pledges: [prepare(2, 5, A), commit(2, 5, A)] });
  await t.rejects(freezeEpoch({ path, owner }, asEpoch(0)), { code: 'guard-locked' }, 'not while the replica runs');
  await guard.close();
  t.same(await freezeEpoch({ path, owner }, asEpoch(0)), A, 'the certificate that it has promised to remember');
  t.same(await freezeEpoch({ path, owner }, asEpoch(0)), A, 'as often as wanted');
  guard = await openGuard(optionsFor(path));
  for (const view of [2, 3, 2 ** 40])
    await t.rejects(guard.recordPledges({ ...batch, pledges: [prepare(view, 6, B)] }), { name: 'GuardRefusal' });
  await t.rejects(guard.recordLead(asView(9)), { name: 'GuardRefusal' });
  guard.beginEpoch(asEpoch(1));
  const inNext = prepare(0, 6, B);
  await guard.recordPledges({
    ...batch,
    lock: null,
    pledges: [{ ...inNext, pledge: { ...inNext.pledge, epoch: asEpoch(1) } }],
  });
  await guard.close();
  await t.rejects(freezeEpoch({ path, owner }, asEpoch(0)), { code: 'guard-epoch-passed' });
});

t.test('[REC-46] a freeze moves back only over epochs that the key has never entered', async (t) => {
  const path = newPath();
  const guard = await freshGuard(path);
  guard.beginEpoch(asEpoch(1));
  await guard.flushToDisk();
  await guard.close();
  const after = async (change: typeof moveFreezeBack | typeof freezeEpoch, epoch: number) => {
    await change({ path, owner }, asEpoch(epoch));
    return inspectSignState(path, owner);
  };

  t.match(await after(freezeEpoch, 2), { frozen: true, epoch: 2, enteredEpoch: 1 });
  t.match(await after(freezeEpoch, 4), { frozen: true, epoch: 4, enteredEpoch: 1 });
  await recordLogLoss([{ path, owner }], async () => {});
  t.match(await after(moveFreezeBack, 0), { frozen: true, epoch: 4 }, 'the key may have voted in epoch 1');
  t.match(await after(moveFreezeBack, 2), { frozen: true, epoch: 2, enteredEpoch: 1 });
  t.match(await after(moveFreezeBack, 1), { frozen: true, epoch: 1, enteredEpoch: 1 });

  const again = await openGuard({ ...optionsFor(path), epoch: asEpoch(2) });
  await again.close();
  t.match(await after(freezeEpoch, 2), { frozen: true, epoch: 2, enteredEpoch: 2 });
  t.match(await after(moveFreezeBack, 1), { frozen: true, epoch: 2 });
});
const owner = { publicKey: secret.publicKey, chainId: optionsFor('').chainId };

t.test(
  '[REC-21] the base is the latest certificate by view, then height; blocks that no log leads to are lost',
  async (t) => {
    const world = new EpochWorld();
    world.idle(6);
    const found = (height: number, view: number, isHeld = true) => {
      const entry = world.blocks[height - 1]!;
      return { certificate: prepared(world, entry, view), header: isHeld ? entry.block.headerBytes : null };
    };
    const file = (name: string, ...all: ReturnType<typeof found>[]) => ({
      file: name,
      memory: memoryOfLog(name, 3),
      found: all,
    });
    const plan = (...files: RecoveryEvidence[]) => planRecovery(chainOf(world.genesis).epochs, files, native);
    t.match(plan(file('a', found(5, 1)), file('b', found(4, 2), found(3, 0))), {
      base: { certificate: { height: 4, view: 2 } },
      frozen: ['a', 'b'],
      frozenMin: 2,
      lost: [],
    });
    const decided = { certificate: world.blocks[5]!.certificate, header: null };
    t.match(plan(file('a', found(4, 1)), { file: 'c', found: [decided] }), {
      base: { certificate: { height: 4 } },
      frozen: ['a'],
      lost: [{ file: 'c', height: 6 }],
    });
    const forged = { ...found(6, 7), certificate: { ...found(6, 7).certificate, view: asView(8) } };
    t.match(plan(file('a', found(4, 1), forged)), { base: { certificate: { height: 4 } }, refused: [{ file: 'a' }] });
    t.match(plan(file('a', found(4, 1, false))), { base: null, lost: [{ height: 4 }] });
  },
);

t.test('[REC-24] a log goes on from the base, which it had accepted and not decided', async (t) => {
  const world = new EpochWorld(undefined, { parameters: { window: 2, checkpointInterval: 4 } });
  world.idle(7);
  const { genesis } = world;
  const dir = testdir(t);
  /** The files of a member that has accepted the recovery at this height. */
  const recovered = (height: number) => {
    const { link, hash } = recover(world, world.blocks[height - 1]!);
    const config = { dataDir: dir, epochsFile: join(dir, `epochs-${height}`), retainBlocks: 'all' } as const;
    const options = { config, genesis: accepting(genesis, hash), floor: null, logger: quiet };
    return { options, write: () => writeEpochs(config.epochsFile, chainOf(options.genesis, link).epochs, genesis) };
  };
  const { options, write } = recovered(6);
  /** A member with these numbers of decided and accepted blocks. */
  const logWith = async (name: string, decided: number, accepted: number) => {
    const kv = await openStore(join(dir, name));
    const { log } = await openLogStore(kv, { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' });
    const observer = new Observer({ crypto: native, genesis }, null);
    for (const { block, certificate } of world.blocks.slice(0, decided))
      await log.write(observer.take(block, certificate));
    for (const { block } of world.blocks.slice(decided, accepted)) {
      const at = { height: block.header.height, hash: block.hash };
      const bytes = { header: block.headerBytes, body: reuseOrEncodeBody(block.bundles) };
      await log.write([
        { type: 'block', ...at, bytes },
        { type: 'accepted', ...at, view: asView(0) },
      ]);
    }
    await log.close();
    return openStore(join(dir, name));
  };
  const inEpoch = async (kv: Awaited<ReturnType<typeof logWith>>, by = options) => {
    const { log, recovered } = await openOwnLog(kv, by);
    const position = [epochOfLog(sha256, genesis, recovered).epoch, log.head];
    await log.close();
    return position;
  };
  t.strictSame(await inEpoch(await logWith('early', 4, 6)), [0, 4], 'no recovery is known');
  await write();
  t.strictSame(await inEpoch(await logWith('accepted', 4, 7)), [1, 6]);
  t.strictSame(await inEpoch(await openStore(join(dir, 'accepted'))), [1, 6], 'and stays there');
  t.strictSame(await inEpoch(await logWith('decided', 6, 6)), [1, 6]);
  t.strictSame(await inEpoch(await logWith('behind', 4, 5)), [0, 4], 'a block is missing: the others have it');
  const ahead = await logWith('ahead', 7, 7);
  await t.rejects(
    openOwnLog(ahead, options),
    { code: 'history-fork' },
    'the recovery has left out what is decided here',
  );
  // There is a checkpoint of the old epoch already.
  const early = recovered(4);
  await early.write();
  t.strictSame(await inEpoch(await logWith('checkpoint', 4, 6), early.options), [1, 4]);
  t.strictSame(await inEpoch(await openStore(join(dir, 'checkpoint')), early.options), [1, 4]);
  t.strictSame(await inEpoch(await logWith('below', 2, 4), early.options), [1, 4]);
});

t.test('[REC-21] whenever a network stops, two of four memories hold every decided block', async (t) => {
  const parameters = { window: 4, checkpointInterval: 8 };
  let looks = 0;
  let prepared = 0;
  for (const seed of SEEDS) {
    const cluster = new Cluster({ parameters, seed });
    const { genesis } = cluster;
    const epochs = new EpochChain({ genesis, crypto: standInCrypto });
    load(cluster, { clients: 4, everyMs: 60, untilMs: 20_000 });
    torment(cluster, { untilMs: 20_000, blackouts: true });
    /** Returns what `recover freeze` would write if everything stopped now. */
    const memoryOf = async (id: number) => {
      const { disk, guard } = cluster.nodes[id]!;
      const recovered = disk.recover();
      const readDecided = async (height: Height) => {
        const decided = disk.decided.get(height);
        return decided && { height, ...decided, bytes: disk.block(height, decided.hash)! };
      };
      const log = { head: asHeight(disk.head), lowest: asHeight(disk.lowest), gaps: [], readDecided };
      const found = await collectLatestCertificates({ log, recovered }, guard.durable.lock);
      const hashAt = (height: number) => {
        const hash = disk.decided.get(height)?.hash ?? recovered.accepted.find((each) => each.height === height)?.hash;
        return hash && toHex(hash);
      };
      return { file: `${id}`, memory: memoryOfLog(genesis.initial.members[id]!.name, disk.head), found, hashAt };
    };
    while (cluster.now - cluster.start < 20_000) {
      cluster.run(cluster.between([5, 400]));
      const decided = Math.max(0, ...cluster.chain.keys());
      if (decided === 0) continue;
      const memories = await Promise.all(cluster.nodes.map(({ id }) => memoryOf(id)));
      for (const [i, a] of memories.entries())
        for (const b of memories.slice(i + 1)) {
          const { base, lost } = planRecovery(epochs, [a, b], standInCrypto);
          const height = base?.certificate.height ?? 0;
          const holder = [a, b].find(({ hashAt }) => base !== null && hashAt(height) === toHex(base.certificate.hash));
          looks += 1;
          if (height > decided) prepared += 1;
          // The guard's file may be one write ahead of the log: its lock then names a block that nobody has decided.
          if (
            lost.every((each) => each.height > decided) &&
            height >= decided &&
            holder?.hashAt(decided) === cluster.chain.get(decided)
          )
            continue;
          return t.fail(
            `seed ${seed}, ${cluster.now - cluster.start} ms: block ${decided} is decided, ${a.file} and ${b.file} lead to ${height}`,
          );
        }
    }
  }
  t.ok(looks > 100 && prepared > 0, `${looks} pairs, of which ${prepared} lead to a block that is only prepared`);
});
