// A host for the parts of protocol/engine/, so that a test can drive each of them without a core.

import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asHeight, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { Checkpoints, checkpointContentOf } from '../../../protocol/engine/checkpoints.ts';
import { CoreOutput } from '../../../protocol/engine/output.ts';
import type { CheckpointContent, CheckpointVote } from '../../../protocol/wire/replica-messages.ts';
import { sha256 } from './epoch-world.ts';
import { epoch, other, said, signatureOf, small, text } from './solo.ts';

export const { genesis } = settingOf(4, small);
export const quorums = byzantineQuorums(4);
export const A = other(0xa);
export const B = other(0xb);
export const C = other(0xc);

/** The host that a core gives to its checkpoints. The interval is 4. */
export class Host {
  readonly sha256 = sha256;
  readonly parameters = genesis.initial.parameters;
  readonly epoch = epoch;
  readonly chainState = new ChainState({ crypto: native, genesis });
  readonly out = new CoreOutput();
  readonly checkpoints: Checkpoints;
  readonly #client = new SimClient(genesis, 'alice');
  lowest = asHeight(1);

  constructor(start = 0) {
    this.checkpoints = new Checkpoints(quorums, 4, asHeight(start));
  }

  decide() {
    const bundles = [this.#client.bundle([text('x')])];
    const extension = this.chainState.build([], { bundles, time: asWallTime(0), proposer: asReplicaId(0) })!;
    this.chainState.apply(extension);
    return extension.block;
  }

  /** Decides the blocks up to the next checkpoint, and takes it. */
  take(): CheckpointContent {
    for (let i = 0; i < 3; i++) this.decide();
    this.checkpoints.takeAndVote(this, this.decide());
    return checkpointContentOf(this.chainState);
  }

  hear(position: CheckpointContent, ...senders: number[]): void {
    for (const sender of senders) this.checkpoints.onVote(this, said(sender, { kind: 'checkpoint', ...position }));
  }

  get pledged(): number[] {
    return this.out.pledges.flatMap(({ pledge }) => (pledge.kind === 'checkpoint' ? [pledge.height] : []));
  }

  /** The heights at which a vote of replica 0 is kept. */
  get kept(): number[] {
    return this.checkpoints.ownVotes(asReplicaId(0)).map(({ message }) => message.height);
  }
}

export const checkpointAt = (height: number, hash = A): CheckpointVote => ({
  kind: 'checkpoint',
  epoch,
  height: asHeight(height),
  hash,
  logRoot: A,
  memberSetHash: A,
  stateDigest: A,
});
export const signatures = [0, 1, 2].map((id) => ({ replica: asReplicaId(id), signature: signatureOf(id) }));
