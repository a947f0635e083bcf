// The console's table of the round trips between the members, and of how long a receipt should take at each member. The
// card appears only if some receipt needs 10 ms or more.
//
// Each row is the report of its own member, and nobody confirms it. So the two directions of a pair may differ, and a
// member without a report shows question marks.

import type { NetworkOverview } from '../../inspect/reports/feed.ts';
import { formatDuration } from '../format.ts';
import { Card } from './cards.tsx';

/** If no receipt needs this long, the members are in one place, and the table says nothing. */
const FAR_MS = 10;
const formatCell = (ms: number | null | undefined) => (ms == null ? '?' : formatDuration(ms));

export function Distances({ members, primary }: NetworkOverview) {
  if (!members.some(({ distance }) => (distance?.receiptMs ?? 0) >= FAR_MS)) return null;

  const better = members.find(({ name }) => name === primary)?.distance?.betterPrimary;
  return (
    <Card title="Distances">
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a keyboard must be able to scroll the table */}
      <section class="distances" aria-label="Round trips" tabIndex={0}>
        <table class="small">
          <tr>
            <th>From</th>
            <th>Receipt</th>
            {members.map(({ name }) => (
              <th key={name}>{name}</th>
            ))}
          </tr>
          {members.map(({ name, distance }, from) => (
            <tr key={name}>
              <td>{name}</td>
              <td>
                <b>{formatCell(distance?.receiptMs)}</b>
              </td>
              {members.map((to, id) => (
                <td key={to.name}>{id === from ? '' : formatCell(distance?.tripsMs[id])}</td>
              ))}
            </tr>
          ))}
        </table>
      </section>
      <p class="soft small">
        The latency of a receipt, and the round-trip time to each member. These are network delays only; disks,
        processors and queues add to them.
        {better && ` ${primary} finds ${better} nearer to the users, and will transfer leadership if that lasts.`}
      </p>
    </Card>
  );
}
