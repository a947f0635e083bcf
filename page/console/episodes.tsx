// The troubles of the last days, for somebody who was not watching.

import { useEffect, useState } from 'preact/hooks';
import type { ToldEpisodes } from '../../inspect/reports/episodes.ts';
import type { Picture } from '../../inspect/reports/feed.ts';
import { duration, list, sentence } from '../format.ts';
import { Card } from './cards.tsx';
import { askJson } from './source.ts';

const POLL_MS = 15_000;
const SHOWN = 4;

export function PastTroubles({ level, source }: Picture) {
  const [episodes, setEpisodes] = useState<ToldEpisodes['episodes']>([]);
  useEffect(() => {
    const poll = () => askJson<ToldEpisodes>('v1/episodes').then((told) => told && setEpisodes(told.episodes));
    const timer = setInterval(poll, POLL_MS);
    void poll();
    return () => clearInterval(timer);
  }, [level]);
  if (episodes.length === 0) return null;
  const rows = episodes.map(({ began, ended, isOpen, level, felt, words, accordingTo }) => (
    <p key={`${began} ${words} ${accordingTo}`} class="episode">
      <span class="soft">
        {new Date(began).toLocaleString('en-GB', {
          weekday: 'short',
          hour: '2-digit',
          minute: '2-digit',
          second: '2-digit',
        })}
        , {duration(ended - began)}
        {isOpen && ' so far'}
      </span>
      <span>
        {accordingTo.length > 0 && <span class="soft">According to {list(accordingTo)}: </span>}
        <b class={level === 'stopped' && accordingTo.length === 0 ? 'alarm' : ''}>{sentence(felt)}</b> {sentence(words)}
      </span>
    </p>
  ));
  return (
    <Card title={source.kind === 'replica' ? `Episodes at ${source.name}` : 'Episodes'}>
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
