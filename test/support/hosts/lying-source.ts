// Runs the node of short-log.ts as a liar. It offers a million chunks, sends true ones slowly, and repeats every third.

import { setTimeout as pause } from 'node:timers/promises';
import { SnapshotOffers } from '../../../hosting/execution/snapshots.ts';

const { findOrTakeSnapshot, readSnapshotPart } = SnapshotOffers.prototype;
let answers = 0;

SnapshotOffers.prototype.findOrTakeSnapshot = async function (height, reader, bill) {
  const offer = await findOrTakeSnapshot.call(this, height, reader, bill);
  return offer && reader === 'peer' ? { ...offer, chunks: 1 << 20 } : offer;
};
SnapshotOffers.prototype.readSnapshotPart = async function (height, index, reader, bill) {
  if (reader !== 'peer') return readSnapshotPart.call(this, height, index, reader, bill);
  await pause(1_000);
  return readSnapshotPart.call(this, height, ++answers % 3 === 0 ? 0 : index, reader, bill);
};
await import('./short-log.ts');
