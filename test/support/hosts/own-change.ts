// Signs an operator's change of its own member without the commands, as a hostile operator would.

import { join } from 'node:path';
import { toWireOrder } from '../../../cli/shared/control-file.ts';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import type { Client } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { Authority } from '../../../keys/authority.ts';
import { signJoin } from '../../../keys/join.ts';
import type { SecretKey } from '../../../keys/keypair.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { type Change, encodeControlBody } from '../../../protocol/epoch/control.ts';
import type { EpochNet } from './epoch-net.ts';

export interface Entry {
  readonly address: string | null;
  readonly key?: SecretKey;
}

/** Returns the change that gives the member this entry, with the signatures of its operator and of a new key. */
export async function signOwnChange(net: EpochNet, client: Client, name: string, { address, key }: Entry) {
  const { chainId, epoch, hash } = client.epochs.last;
  const changes: Change[] = [{ change: 'change-address', name, address }];
  if (key) changes.push({ change: 'replace-replica-key', name, publicKey: key.publicKey });
  const payload = encodeControlBody({ chainId, epoch, epochHash: hash, validUntil: asHeight(2 ** 40), changes });
  const digest = asHash(native.sha256(payload));

  const operator = await openKeyFile(join(net.dir, `net/operators/${name}.key`), undefined);
  const signature = await new Authority(operator).signControl(chainId, digest);
  const { height } = client.head();
  const joins = key
    ? [{ publicKey: key.publicKey, height, signature: signJoin(key, { chainId, digest, height }) }]
    : [];
  return toWireOrder({ payload, signatures: [{ operatorKey: operator.publicKey, signature }], joins });
}
