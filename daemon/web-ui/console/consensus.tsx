// The console's card for Paxos and Raft: who leads, who is behind, and each member's state in the protocol's words.
// It draws the sentences and the table of `synod status` (daemon/inspect/reports/consensus-table.ts), and nothing under
// PBFT.

import { buildConsensusTable } from '../../inspect/reports/consensus-table.ts';
import type { NetworkOverview } from '../../inspect/reports/feed.ts';
import { capitalize, toSentence } from '../format.ts';
import { MemberLabel } from '../views/seats.tsx';
import { Card } from './cards.tsx';
import { namesIn } from './history.ts';

export function ConsensusCard(overview: NetworkOverview) {
  const table = buildConsensusTable(overview);
  if (table === null) return null;

  const { members } = overview;
  const [first = '', ...rest] = table.sentences;
  const format = (text: string) => toSentence(text, namesIn(overview));
  return (
    <Card title="Consensus">
      <p>
        <b>{format(first)}</b> {rest.map(format).join(' ')}
      </p>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a keyboard must be able to scroll the table */}
      <section class="consensus" aria-label="State of each member" tabIndex={0}>
        <table class="small">
          <thead>
            <tr>
              {table.columns.map((column) => (
                <th key={column} scope="col">
                  {capitalize(column)}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {table.rows.map(([name = '', ...cells], id) => (
              <tr key={name}>
                <td>
                  <MemberLabel id={id} name={name} down={members[id]?.own === null} />
                </td>
                {cells.map((cell, index) => (
                  <td key={table.columns[index + 1]}>{cell}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </section>
    </Card>
  );
}
