// The console's card with the incidents of the last days, for somebody who was not watching. The event feed does not
// carry them, so the card polls `v1/incidents`, and asks at once when the alarm level changes.
//
// The server has already compared the members' lists. An incident that too few members report begins with "According
// to", and is never red.

import { useEffect, useState } from 'preact/hooks';
import type { NetworkOverview } from '../../inspect/reports/feed.ts';
import type { MergedIncidents } from '../../inspect/reports/incidents.ts';
import { formatDuration, joinNames, toSentence } from '../format.ts';
import { Card } from './cards.tsx';
import { namesIn } from './history.ts';
import { tryFetchJson } from './source.ts';

const POLL_MS = 15_000;
const SHOWN = 4;

export function IncidentsCard(overview: NetworkOverview) {
  const { level, source } = overview;
  const [incidents, setIncidents] = useState<MergedIncidents['incidents']>([]);
  useEffect(() => {
    const poll = () =>
      tryFetchJson<MergedIncidents>('v1/incidents').then((answer) => answer && setIncidents(answer.incidents));
    const timer = setInterval(poll, POLL_MS);
    void poll();
    return () => clearInterval(timer);
  }, [level]);

  if (incidents.length === 0) return null;
  const rows = incidents.map(({ began, ended, isOpen, level, felt, words, accordingTo }) => (
    <p key={`${began} ${words} ${accordingTo}`} class="incident">
      <span class="soft">
        {new Date(began).toLocaleString('en-GB', {
          weekday: 'short',
          hour: '2-digit',
          minute: '2-digit',
          second: '2-digit',
        })}
        , {formatDuration(ended - began)}
        {isOpen && ' so far'}
      </span>
      <span>
        {accordingTo.length > 0 && <span class="soft">According to {joinNames(accordingTo)}: </span>}
        <b class={level === 'stopped' && accordingTo.length === 0 ? 'alarm' : ''}>
          {toSentence(felt, namesIn(overview))}
        </b>{' '}
        {toSentence(words, namesIn(overview))}
      </span>
    </p>
  ));

  return (
    <Card title={source.kind === 'replica' ? `Incidents at ${source.name}` : 'Incidents'}>
      {rows.slice(0, SHOWN)}
      {rows.length > SHOWN && (
        <details>
          <summary class="soft">{rows.length - SHOWN} more</summary>
          {rows.slice(SHOWN)}
        </details>
      )}
    </Card>
  );
}
