// `synod recover draft` reads each certificate by the protocol of its own epoch.
// Suite: wide, every Node.

import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { describeRestoreNeeds } from '../../cli/node/restore-advice.ts';
import { assertSignStateNotRolledBack, loadNodeFiles } from '../../cli/shared/node-files.ts';
import { native } from '../../crypto/native.ts';
import { ReceiptMaker } from '../../daemon/gateway/receipt-maker.ts';
import { transactionReceipts } from '../../daemon/http/committed.ts';
import { identityNotePathOf } from '../../keys/guard/file-identity.ts';
import { createUnboundSignState } from '../../keys/guard/sign-state-file.ts';
import { voteSigningBytes } from '../../protocol/base/certificate.ts';
import { asReplicaId } from '../../protocol/base/types.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { controlFor, EpochWorld, replicaKey } from '../support/core/epoch-world.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';
import { must } from '../support/wire/fixtures.ts';

t.test('[REC-21] a receipt counts in a PBFT epoch of a chain that began with Raft', async (t) => {
  const world = new EpochWorld(['a', 'b', 'c', 'd'], { protocol: 'raft' });
  const { genesis } = world;
  const changes = [{ change: 'set-protocol', protocol: 'pbft' }] as const;
  const control = controlFor(world.epoch, { changes, by: ['a', 'b', 'c'] });
  const { headerBytes } = world.decide(world.bundle(control));
  const vote = { ...world.blocks[0]!.certificate, phase: 'decided' } as const;
  const signature = replicaKey('a').sign(voteSigningBytes(genesis.chainId, vote));
  const certificate = { ...vote, signatures: [{ replica: asReplicaId(0), signature }] };
  const epochs = new EpochChain({ genesis, crypto: native });
  must(epochs.addEnd({ headerBytes, certificate, control }));

  const delivered = new ReceiptMaker(native.sha256, { ...world.idle(1).blocks[1]!, links: [] }).receiptAt(0)!;
  const directory = testdir(t);
  const receiptFile = join(directory, 'receipt');
  const genesisFile = join(directory, 'genesis.json');
  writeFileSync(receiptFile, JSON.stringify(transactionReceipts(delivered, { first: 0, count: 1 }, epochs)[0]));
  writeFileSync(genesisFile, world.document);
  const { stdout } = await synod(['recover', 'draft', receiptFile, '--network', genesisFile, '--plan']);
  t.match(stdout, /^LOST: block 2, /m, 'no log holds the block that the receipt proves');
  t.notMatch(stdout, 'ignored');
});

t.test('[REC-21] a network with too few operators is told that it has no recovery', async (t) => {
  const cwd = testdir(t);
  await synod(['init', 'net', '--unencrypted', '--protocol', 'raft'], { cwd });
  await synod(['backup', 'net/node-0', '--out', 'backup', '--without-log'], { cwd });
  const files = await loadNodeFiles(join(cwd, 'backup'));
  t.match(describeRestoreNeeds(files), [/--new-key/, /needs the operator keys of 2 among/]);

  const [first, ...others] = files.genesis.initial.members;
  const members = [first!, ...others.map(({ operatorKey: _, ...member }) => member)];
  const genesis = { ...files.genesis, initial: { ...files.genesis.initial, members } };
  t.match(describeRestoreNeeds({ ...files, genesis }), [/--new-key/, /no recovery is possible: 2 .* has 1$/]);
});

t.test('[FND-4] a refused freeze leaves a founder that has never started able to start', async (t) => {
  const cwd = testdir(t);
  await synod(['init', 'net', '--unencrypted', '--protocol', 'raft'], { cwd });
  const { config, keys } = await loadNodeFiles(join(cwd, 'net/node-0'));
  const key = keys[0]!;
  // `synod init` binds its keys. A founder of a ceremony makes its key before the chain exists.
  rmSync(key.signState);
  rmSync(identityNotePathOf(key.signState), { force: true });
  await createUnboundSignState(key.signState, key.owner.publicKey);

  t.match(await synod(['recover', 'freeze', 'net/node-0', '--plan'], { cwd }), { stderr: /recovery-impossible/ });
  await t.resolves(assertSignStateNotRolledBack(config, key));
});
