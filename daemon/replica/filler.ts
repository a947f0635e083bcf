// [REC-13] Ends a quarantine on a quiet chain: submits fillers (protocol/engine/filler.ts) as a client does, while nothing else is ordered.

import type { Guard } from '../../keys/guard.ts';
import { assert } from '../../protocol/base/assert.ts';
import type { Height } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { fillerAt, QuietChain } from '../../protocol/engine/filler.ts';
import { decodeBundle, encodeBundlePayload, isRefusal } from '../../protocol/wire/codec.ts';
import type { ReplicaPort } from '../ports.ts';

/** Goes on until this replica's quarantine ends, its epoch ends, or the process is stopping. */
export function fillWhileQuiet(replica: ReplicaPort, signer: Guard, stopping: AbortSignal): void {
  const chain = new QuietChain();
  const stop = () => {
    clearInterval(timer);
    stopping.removeEventListener('abort', stop);
    unsubscribe();
  };
  const look = () => {
    const explanation = replica.explain();
    if (explanation.phase !== 'quarantine') stop();
    else if (chain.isDue(explanation)) replica.submit(fillerBundle(replica, signer, explanation.height));
  };
  const timer = setInterval(look, replica.genesis.parameters.heartbeatMs);
  const unsubscribe = replica.subscribe({ ended: stop, fatal: stop });
  stopping.addEventListener('abort', stop);
}

function fillerBundle({ crypto, genesis }: ReplicaPort, signer: Guard, height: Height): SignedBundle {
  const payload = encodeBundlePayload(fillerAt(height, signer.publicKey));
  const signature = signer.signFiller(height);
  const bundle = decodeBundle({ payload, signature }, { sha256: crypto.sha256, parameters: genesis.parameters });
  assert(!isRefusal(bundle), 'a filler fits into every limit');
  return bundle;
}
