// A genesis identifies the chain, and an epoch document says what is in force. The type check holds the two apart:
// it fails if one of the marked lines compiles.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { isByzantine, proofKindOf, quorumsOf } from '../../../protocol/base/modes.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { EpochChain, type EpochDocument, verifyTransactionReceipt } from '../../../protocol/verify/verify.ts';
import * as fx from '../../support/wire/fixtures.ts';

export const mistakes = (genesis: Genesis, document: EpochDocument) => [
  // @ts-expect-error A genesis is not the current epoch.
  genesis satisfies EpochDocument,
  // @ts-expect-error Nor are its initial settings.
  genesis.initial satisfies EpochDocument,
  // @ts-expect-error An epoch is not the genesis.
  new EpochChain({ genesis: document, crypto: native }),
  // @ts-expect-error Nor does a verifier take it for one.
  verifyTransactionReceipt('', { genesis: document, crypto: native }),
  // @ts-expect-error The members are those of an epoch.
  genesis.members,
  // @ts-expect-error So are the parameters.
  genesis.parameters,
  // @ts-expect-error So is the protocol.
  isByzantine(genesis.protocol),
  // @ts-expect-error So is the quorum.
  quorumsOf(genesis),
  // @ts-expect-error A missing protocol would mean PBFT.
  proofKindOf(genesis),
  // @ts-expect-error The rules are those of an epoch.
  genesis.rules,
];

t.test('[EPO-1] epoch 0 has the initial settings of the genesis', async (t) => {
  const genesis = fx.genesisWith({ protocol: 'raft', issuers: [fx.client.publicKey] });
  t.has(new EpochChain({ genesis, crypto: native }).last, { ...genesis.initial, chainId: genesis.chainId, epoch: 0 });
});
