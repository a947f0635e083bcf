// Linked blocks of one epoch, and ways to falsify their proofs, for the tests of protocol/verify/.

import type { Block } from '../../../protocol/chain/block.ts';
import { type VerifyContext, verifyMessage } from '../../../protocol/verify/verify.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import * as fx from './fixtures.ts';
import { codeOf, verifyContext as context } from './fixtures.ts';

export const blocks = fx.chain(6);
export const [b1, b2, b3] = blocks as [
  (typeof blocks)[0] & object,
  (typeof blocks)[0] & object,
  (typeof blocks)[0] & object,
];

/** Yields every copy of the value with one leaf slightly changed, and the path of that leaf. */
export function* singleChanges(value: unknown, path = ''): Generator<readonly [path: string, changed: unknown]> {
  if (value instanceof Uint8Array) {
    for (const i of new Set([0, value.length >> 1, value.length - 1])) {
      if (value.length === 0) continue;
      const copy = Uint8Array.from(value);
      copy[i]! ^= 1;
      yield [`${path}[${i}]`, copy];
    }
    yield [`${path} cut`, value.slice(1)];
  } else if (typeof value === 'number') {
    yield [`${path} + 1`, value + 1];
    if (value > 0) yield [`${path} - 1`, value - 1];
  } else if (Array.isArray(value)) {
    for (const [i, item] of value.entries()) {
      for (const [where, changed] of singleChanges(item, `${path}.${i}`)) yield [where, value.with(i, changed)];
      yield [`${path} without ${i}`, value.toSpliced(i, 1)];
      yield [`${path} with ${i} twice`, value.toSpliced(i, 0, item)];
    }
  } else if (typeof value === 'object' && value !== null) {
    for (const [key, inner] of Object.entries(value))
      for (const [where, changed] of singleChanges(inner, `${path}.${key}`))
        yield [where, { ...value, [key]: changed }];
  }
}

export const verdict = (message: ReplicaMessage, changes: Partial<VerifyContext> = {}) =>
  codeOf(verifyMessage(fx.signed(message), { ...context, ...changes }));

export const other = fx.hashOf(7);
export const noHeader = fx.filled(0, 288);
export const first = fx.block([fx.bundle(1, [fx.text('one'), fx.text('two')])]);
export const above = ({ header, hash }: Block, changes: Parameters<typeof fx.block>[1] = {}) =>
  fx.block([], { height: header.height + 1, parent: hash, ...changes });
export const second = above(first);

/** Blocks that claim to follow `first`, each with a certificate and the expected code. */
export const successors = [
  { name: 'no flaw', block: second, code: 'ok' },
  { name: 'a skipped height', block: above(first, { height: 3 }), code: 'chain-broken' },
  { name: 'another parent', block: above(first, { parent: other }), code: 'chain-broken' },
  { name: 'other members', block: above(first, { memberSetHash: other }), code: 'certificate-epoch' },
  {
    name: 'votes for another hash',
    block: second,
    votes: fx.certificate({ ...second, hash: other }),
    code: 'certificate-position',
  },
  {
    name: 'votes for another height',
    block: second,
    votes: fx.certificate({ ...first, hash: second.hash }),
    code: 'certificate-position',
  },
  { name: 'prepares', block: second, votes: fx.certificate(second, 'prepare'), code: 'certificate-phase' },
  {
    name: 'two votes',
    block: second,
    votes: fx.certificate(second, 'commit', 0, [0, 1]),
    code: 'certificate-below-quorum',
  },
].map((each) => ({ ...each, certificate: each.votes ?? fx.certificate(each.block) }));
