// Gives the disks of a cluster to an offline client (checks/stored-logs.ts). Every run of a seed, every attack and
// every cell of the grid ends with this trial.

import type { Epoch } from '../../../protocol/base/types.ts';
import { decodeHeader } from '../../../protocol/chain/block.ts';
import { storedParameters } from '../../../protocol/chain/genesis.ts';
import { controlIn } from '../../../protocol/verify/epoch-chain.ts';
import type { EpochProof } from '../../../protocol/verify/epoch-proof.ts';
import { decodeCertificate, decodeStoredBlock, isRefusal } from '../../../protocol/wire/codec.ts';
import { OfflineClient } from '../checks/stored-logs.ts';
import type { Cluster } from '../world/cluster.ts';

/** Fails unless the log of each honest node verifies from its bytes. The node may be down, or an observer. */
export function checkStoredLogs(cluster: Cluster): void {
  const { genesis, crypto, checks, nodes, byzantine } = cluster;
  // The client asks at every block, and a search reads all disks.
  const ends = new Map<number, EpochProof | undefined>(checks.ends);
  const proofOf = (epoch: Epoch): EpochProof | undefined => {
    if (!ends.has(epoch)) ends.set(epoch, findStoredEnd(cluster, epoch));
    return ends.get(epoch);
  };
  const client = new OfflineClient({ genesis, crypto, proofOf });

  for (const { id, disk } of nodes)
    if (!byzantine.has(id)) client.verifyLog(id, { blocks: disk.storedBlocks(), logChunk: disk.chunkAt(disk.head, 0) });
}

/** Looks for an epoch's last block on all disks. The checks have not seen it if only liars and observers have it. */
function findStoredEnd({ nodes, crypto }: Cluster, epoch: Epoch): EpochProof | undefined {
  for (const { disk } of nodes) {
    const last = disk.storedBlocks().findLast(({ bytes }) => decodeHeader(bytes.header)?.epoch === epoch);
    if (last === undefined || last.certificate === null) continue;

    const block = decodeStoredBlock(last.bytes, { sha256: crypto.sha256, parameters: storedParameters });
    const certificate = decodeCertificate(last.certificate);
    const control = isRefusal(block) ? null : controlIn(block.bundles);
    if (control !== null && !isRefusal(certificate)) return { headerBytes: last.bytes.header, certificate, control };
  }
  return undefined;
}
