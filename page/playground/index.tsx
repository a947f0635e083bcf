// The playground: the course, the race, the game and the scenes.

import './playground.css';
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { momentIn, parseScript, ScriptError, scriptText } from '../../sim/play/script.ts';
import { Headline } from '../views/headline.tsx';
import { Course } from './lesson.tsx';
import { Game, Scenes } from './panels.tsx';
import { Race } from './race.tsx';
import type { PlaygroundVisit } from './visit.ts';

const MODES = [
  { name: 'course', title: 'Course', View: Course },
  { name: 'race', title: 'Race', View: Race },
  { name: 'game', title: 'Game', View: Game },
  { name: 'scenes', title: 'Scenes', View: Scenes },
] as const;

export function Playground() {
  const [arrival, arrive] = useState({ hash: location.hash, plays: false });
  useLayoutEffect(() => {
    const follow = () => /^(#playground|$)/.test(location.hash) && arrive({ hash: location.hash, plays: false });
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  const [address = '', query] = arrival.hash.split('?');
  const path = address.split('/').slice(1);
  const mode = MODES.find(({ name }) => name === path[0]) ?? MODES[query === undefined ? 0 : 3];
  const visit = useMemo((): PlaygroundVisit | ScriptError => {
    const load: PlaygroundVisit['load'] = (script, at, plays = false) => {
      const hash = `#playground/${[mode.name, ...path.slice(1)].join('/')}?${scriptText(script, at)}`;
      if (hash !== location.hash) history.pushState(null, '', hash);
      arrive({ hash, plays });
    };
    try {
      const script = query === undefined ? null : parseScript(query);
      return { path, script, at: momentIn(arrival.hash), plays: arrival.plays, load };
    } catch (error) {
      if (error instanceof ScriptError) return error;
      throw error;
    }
  }, [arrival]);
  return (
    <div class="playground">
      <nav class="modes" aria-label="Playground">
        {MODES.map(({ name, title }) => (
          <a key={name} href={`#playground/${name}`} aria-current={name === mode.name ? 'page' : undefined}>
            {title}
          </a>
        ))}
      </nav>
      {visit instanceof ScriptError ? (
        <Headline tone="bad" words="this link cannot be played" action={visit.message} />
      ) : (
        <mode.View visit={visit} />
      )}
    </div>
  );
}
