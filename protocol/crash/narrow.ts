// A signed message with its type narrowed to one of its kinds.

import { assert } from '../base/assert.ts';
import type { ReplicaMessage, Verified } from '../wire/replica-messages.ts';

/** The same signed message with its type narrowed: TypeScript does not narrow a type parameter by a field of it. */
export function with_<M extends ReplicaMessage>(signed: Verified<ReplicaMessage>, message: M): Verified<M> {
  assert(signed.message === message, 'one message');
  return signed as Verified<M>; // as just asserted
}
