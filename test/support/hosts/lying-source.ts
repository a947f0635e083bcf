// Runs the node of short-log.ts as a liar. It offers a million chunks, sends true ones slowly, and repeats every third.

import { setTimeout as pause } from 'node:timers/promises';
import { Offers } from '../../../daemon/app/snapshots.ts';

const { atLeast, part } = Offers.prototype;
let answers = 0;

Offers.prototype.atLeast = async function (height, reader, bill) {
  const offer = await atLeast.call(this, height, reader, bill);
  return offer && reader === 'peer' ? { ...offer, chunks: 1 << 20 } : offer;
};
Offers.prototype.part = async function (height, index, reader, bill) {
  if (reader !== 'peer') return part.call(this, height, index, reader, bill);
  await pause(1_000);
  return part.call(this, height, ++answers % 3 === 0 ? 0 : index, reader, bill);
};
await import('./short-log.ts');
