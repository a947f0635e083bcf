// The playground, which teaches Paxos and its relatives with the real cores, running in the browser. This is the main
// file of playground/. It reads the address, and shows one of four modes:
//   course  chapters of steps and questions (lesson.tsx, with the texts in course.ts)
//   race    one payment under all six protocols (race.tsx)
//   game    levels in which the visitor attacks a protocol (panels.tsx, with the levels in levels.ts)
//   scenes  prepared runs that the visitor may change freely (panels.tsx)
//
// Nothing is animated by hand. A script goes to the simulator (lab/course/play/play.ts), which returns the whole run,
// and the picture is a function of that run and a time. The course also plays small models of the papers
// (lab/course/play/model.ts). clock.tsx moves the time, stage.tsx and logs.tsx draw, and theatre.tsx adds the means to
// act.
//
// The address holds the script and the moment (visit.ts). An act of the visitor changes the script, and loads a new
// address. So every run is a link, and the browser's Back button undoes an act. A link is untrusted: if its script does
// not parse, or its run throws, the page shows the error instead of a run.
//
// Example: at `#playground/scenes`, the visitor kills node-0 after 1.2 s. The address gets `acts=1200.kill.0` and
// `at=1200`. The run is computed again, and plays on from that moment.

import './playground.css';
import type { ComponentChildren } from 'preact';
import { useErrorBoundary, useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { Headline } from '../../../daemon/web-ui/views/headline.tsx';
import { momentIn, parseScript, ScriptError, scriptText } from '../play/script.ts';
import { Bar } from './bar.tsx';
import { Course } from './lesson.tsx';
import { Game, Scenes } from './panels.tsx';
import { Race } from './race.tsx';
import type { PlaygroundVisit } from './visit.ts';

const MODES = [
  { name: 'course', View: Course },
  { name: 'race', View: Race },
  { name: 'game', View: Game },
  { name: 'scenes', View: Scenes },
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
      {visit instanceof ScriptError ? (
        <Unplayable reason={visit.message} />
      ) : (
        <ErrorBoundary visit={visit}>
          <mode.View visit={visit} />
        </ErrorBoundary>
      )}
    </div>
  );
}

/** Shows an error of its children in their place, until the next visit. */
function ErrorBoundary({ visit, children }: { visit: PlaygroundVisit; children: ComponentChildren }) {
  const [failedVisit, setFailedVisit] = useState<PlaygroundVisit | null>(null);
  const [error] = useErrorBoundary(() => setFailedVisit(visit));
  if (failedVisit !== visit) return children;
  const remedy = 'The browser’s Back button undoes your last action.';
  return <Unplayable reason={`You found a bug in synod. Please report the link. ${remedy} ${error}`} />;
}

function Unplayable({ reason }: { reason: string }) {
  return (
    <>
      <Bar />
      <Headline tone="bad" words="this link cannot be played" action={reason} />
    </>
  );
}
