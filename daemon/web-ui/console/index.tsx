// The console of a live network. This is the main file of console/. The most important facts come first: one sentence
// on whether users are served, then the quorum, accusations, figures, members, causes and the past.
//
// The console computes no diagnosis. Its server, a node or `synod console`, verifies the members' signed reports and
// sends a network overview about twice a second (daemon/inspect/reports/feed.ts). So the console is as trustworthy as
// that server, and its first line names the server. Only the check of a receipt runs in the browser.
//
// The page is in one of four states:
//   connecting  No update has arrived yet.
//   refused     The server wants a token, and the page asks for one.
//   live        The page shows the latest overview.
//   lost        The server has failed or fallen silent. The last overview stays, and the headline gives its time. If
//               the server refuses the feed, the headline gives the server's reason.
//
// An old overview must never look like a healthy network, and a lost server must not look like a stopped network.
// Example: the node that serves the page crashes. The headline turns red, names that node, and adds "The network may
// still be ordering". The page reconnects by itself.
//
// source.ts has the connection, history.ts keeps the last ten minutes, and verifier.ts checks receipts. Each other file
// draws one or more cards. Most cards draw nothing if they have nothing to say.

import './console.css';
import { useEffect, useState } from 'preact/hooks';
import { vocabularyOfOverview } from '../../inspect/reports/consensus-table.ts';
import type { NetworkOverview } from '../../inspect/reports/feed.ts';
import { explorerAddress, formatDuration } from '../format.ts';
import { type HealthStatus, TONES } from '../model.ts';
import { Headline } from '../views/headline.tsx';
import { Seats } from '../views/seats.tsx';
import { TimeAxis } from '../views/time-axis.tsx';
import { Card, Figures, Findings, PendingChanges, TokenForm } from './cards.tsx';
import { ConnectivityCard } from './connectivity.tsx';
import { ConsensusCard } from './consensus.tsx';
import { Distances } from './distances.tsx';
import { HISTORY_MS, type History, namesIn, timelineOf } from './history.ts';
import { IncidentsCard } from './incidents.tsx';
import { Members } from './members.tsx';
import { ProofCheckCard } from './receipt.tsx';
import { type FeedState, useFeed } from './source.ts';
import { TransactionTracker } from './transaction-tracker.tsx';

const TITLES = { good: '', warn: 'Warning: ', bad: 'Alarm: ' } as const;

export function Console() {
  const feed = useFeed();
  const { history, lost, refusal, signIn } = feed;
  const overview = history?.overview;
  const healthStatus = healthStatusOf(feed);
  const title = `${history || lost ? TITLES[healthStatus.tone] : ''}${overview?.chain.name ?? 'synod'} console`;
  useEffect(() => {
    document.title = title;
  }, [title]);

  return (
    <div class={lost ? 'console lost' : 'console'}>
      {overview && <Origin {...overview} />}
      <Headline {...healthStatus} names={overview ? namesIn(overview) : []} />
      {refusal && <TokenForm refusal={refusal} onToken={signIn} />}
      {history && <Network history={history} lost={lost} />}
      {(history || lost) && (
        <div class="cards tools">
          {overview && <TransactionTracker overview={overview} />}
          <ProofCheckCard />
        </div>
      )}
    </div>
  );
}

function healthStatusOf({ history, lost, heardAt, refusal, reason }: FeedState): HealthStatus {
  if (refusal)
    return {
      tone: 'warn',
      words: 'this console needs a token',
      action: 'ask the operator of this node for a token with the role "read", from "synod node token create"',
    };
  if (reason !== undefined)
    return { tone: 'warn', words: `this page gets no updates; ${reason}`, action: 'the page tries again by itself' };

  const overview = history?.overview;
  if (overview === undefined)
    return lost
      ? {
          tone: 'warn',
          words: 'no answer from the server of this page',
          action: 'check that it still runs. This page reconnects by itself',
        }
      : { tone: 'warn', words: 'connecting', action: null };
  if (!lost) return { tone: TONES[overview.level], words: overview.headline, action: overview.action };

  const isReplica = overview.source.kind === 'replica';
  return {
    tone: 'bad',
    words: `no answer from ${isReplica ? overview.source.name : '"synod console"'}, the source of this page; the overview below is from ${new Date(heardAt).toLocaleString()}. The network may still be ordering`,
    action: isReplica
      ? 'open the console of another replica. This page reconnects by itself'
      : 'check that the command still runs. If you start it again, open its new URL',
  };
}

function Origin({ chain, source, epoch }: NetworkOverview) {
  return (
    <p class="origin soft">
      <b>{chain.name}</b>
      <span>{chain.protocol}</span>
      {epoch > 0 && <a href={explorerAddress('epoch', epoch)}>epoch {epoch}</a>}
      <span class="mono" title={chain.chainId}>
        chain {chain.chainId.slice(0, 8)}
      </span>
      <span>
        {source.kind === 'replica'
          ? `served by ${source.name}, which you must trust`
          : 'from the signed answers of the replicas'}
      </span>
    </p>
  );
}

function Network({ history, lost }: { history: History; lost: boolean }) {
  const { overview } = history;
  const { members, quorum, mayFail, accusations, warnings, node } = overview;
  // Without a quorum nobody's vote counts. The seats then show who answers, and so how many must return.
  const noQuorum = overview.causes.some(({ code }) => code === 'no-quorum');
  const seats = members.map(({ name, state }, id) => ({
    id,
    name,
    counts: state === 'voting' || (noQuorum && state === 'not-voting'),
  }));

  const names = namesIn(overview);
  const voting = seats.filter(({ counts }) => counts).length;
  // An observer can work although a firewall hides the members' reports from it.
  const lack = ['idle', 'served'].includes(overview.service.code)
    ? 'the others do not report here'
    : `${quorum - voting} too few`;
  const margin = voting < quorum ? lack : `${mayFail || 'no'} more may fail`;
  const causes = overview.causes.filter(
    ({ words }) => !overview.headline.includes(words) && !accusations.some((each) => each.words === words),
  );
  const alerts = (node?.checks ?? [])
    .filter((check) => check.isAlerting && !overview.causes.some(({ code }) => code === check.code))
    .map(({ code, peers, words, remedy }) => ({ code, who: peers, words: `${words}: ${remedy}` }));
  const caption = `${voting} of ${seats.length} ${noQuorum ? 'answer' : 'vote'}, a quorum is ${quorum}: ${margin}`;

  return (
    <div class="network">
      <Seats seats={seats} quorum={quorum} words={overview.level === 'well' ? `a quorum is ${quorum}` : caption} />
      {/* A screen reader announces an accusation only if the region existed before. */}
      <section aria-label="Accusations" aria-live="assertive">
        <Findings title="Accused members" tone="bad" findings={accusations} names={names}>
          <a href="#explorer">Check the evidence in the explorer</a>
        </Findings>
      </section>
      <Figures {...history} />
      <ConsensusCard {...overview} />
      <ConnectivityCard {...overview} />
      <Members {...overview} noQuorum={noQuorum} />
      <Distances {...overview} />
      <Findings title="Other causes" tone="warn" findings={causes} names={names} />
      <Findings title={`Warnings of ${node?.name}`} tone="warn" findings={alerts} names={names} />
      <Findings title="Early warnings" tone="warn" findings={warnings} names={names} />
      <PendingChanges {...overview} />
      <IncidentsCard {...overview} />
      <TimelineCard history={history} lost={lost} />
    </div>
  );
}

function TimelineCard({ history, lost }: { history: History; lost: boolean }) {
  const [span, setSpan] = useState(60_000);
  const [paused, setPaused] = useState<History | null>(null);
  const shown = paused ?? history;
  const to = shown.overview.at;
  const clock = paused || lost ? { label: (at: number) => new Date(at).toLocaleTimeString('en-GB') } : {};

  return (
    <Card title="Timeline">
      <div class="spans small">
        {[15_000, 60_000, HISTORY_MS].map((ms) => (
          <button key={ms} type="button" aria-pressed={ms === span} onClick={() => setSpan(ms)}>
            {formatDuration(ms)}
          </button>
        ))}
        <button type="button" aria-pressed={paused !== null} onClick={() => setPaused(paused ? null : history)}>
          Pause
        </button>
      </div>
      <TimeAxis
        {...timelineOf(shown)}
        vocabulary={vocabularyOfOverview(shown.overview)}
        from={to - span}
        to={to}
        {...clock}
      />
      {shown.since > to - span && (
        <p class="soft small">The record covers only the last {formatDuration(to - shown.since)}.</p>
      )}
    </Card>
  );
}
