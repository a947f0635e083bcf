// The incident viewer: takes flight recordings from the user, and replays them in this page. This is the main file of
// incident/. The files never leave the browser.
//
// A recording holds the inputs of a replica's core (daemon/inspect/replay/). Running the same core on them gives the
// replica's state after every step. The viewer puts the recordings of several replicas on one clock, and shows what
// `synod why` would have said at any moment. The recordings may be larger than the browser's memory, so there are two
// passes:
//   1. load.ts replays every file once, and compares each step with the recording. It keeps only a summary (survey.ts)
//      and some bookmarks. overview.ts merges the summaries into one timeline.
//   2. When the user picks a moment, player.ts replays each replica from its nearest bookmark to that moment.
//      viewer.tsx and picture.tsx draw the result.
//
// Invariants: only steps that gave their recorded result are shown. A bad file is listed with its problem, and does not
// affect the other files. A replay yields to the browser often (browser.ts), and a new choice of files cancels it.
//
// Example: an operator drops the recorder folders of four replicas. The viewer opens in the longest outage that it has
// found, with its cause as the headline. "Previous step" and "Next step" then move through the steps of all four
// replicas in order of time.

import './incident.css';
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { pluralize, toSentence } from '../../daemon/web-ui/format.ts';
import { chosenFiles, droppedFiles, paced } from './browser.ts';
import type { FlightFile } from './cursor.ts';
import { type FileProblem, load, type Track } from './load.ts';
import { Viewer } from './viewer.tsx';

export function Incident() {
  const [files, setFiles] = useState<readonly FlightFile[]>([]);
  const [result, setResult] = useState<{ files: typeof files; tracks: Track[]; problems: FileProblem[] } | null>(null);
  const [share, setShare] = useState(0);
  const [notice, setNotice] = useState('');
  const loaded = result?.files === files ? result : null;
  const isShown = loaded !== null && loaded.tracks.length > 0;
  const isLoading = loaded === null && files.length > 0;
  const folderButton = isShown || isLoading ? 'Add a folder' : 'Choose a folder';
  const add = (more: readonly FlightFile[]) => {
    setNotice(
      more.length === 0 ? "No .flight file is in there. Choose a copy of a replica's data/recorder folder." : '',
    );
    // Another drop may have added files while this one's folders were searched.
    if (more.length > 0)
      setFiles((open) => [...(open === loaded?.files ? loaded.tracks.map(({ file }) => file) : open), ...more]);
  };
  const isOver = useDrop((data) =>
    droppedFiles(data).then(add, (error: Error) =>
      setNotice(
        `${toSentence(`the folder cannot be searched: ${error.message}`)} Make a readable copy of data/recorder, and open it with "${folderButton}".`,
      ),
    ),
  );
  useEffect(() => {
    const stop = new AbortController();
    setResult(null);
    setShare(0);
    void load(files, paced(stop.signal, setShare)).then((done) => {
      if (done !== null && !stop.signal.aborted) setResult({ files, ...done });
    });
    return () => stop.abort();
  }, [files]);

  const prompt = isLoading
    ? `Replaying ${pluralize(files.length, 'file')}…`
    : 'Drop the flight recordings of one or several replicas here';
  return (
    <div class="incident">
      {!isShown && (
        <div>
          <h1>What happened last night?</h1>
          <p class="more">
            Every replica records what it receives. This page runs the same core on those inputs, message by message.
          </p>
        </div>
      )}
      <div class={`incident-drop ${isShown ? 'slim' : ''} ${isOver ? 'over' : ''}`}>
        <p class={isShown ? 'soft' : 'do'} role="status">
          {isShown ? summaryOf(loaded.tracks) : prompt}
        </p>
        {isLoading && <progress aria-label="Replayed" value={share} />}
        <div class="incident-row">
          <Chooser words={isShown || isLoading ? 'Add files' : 'Choose files'} onFiles={add} />
          <Chooser words={folderButton} onFiles={add} isFolder />
          {(isShown || isLoading) && (
            <button type="button" class="edge" onClick={() => setFiles([])}>
              {isShown ? 'Close' : 'Cancel'}
            </button>
          )}
        </div>
        {!isShown && (
          <p class="soft">
            Copy <span class="mono">data/recorder/</span> from each replica. The files stay in this browser.
            <br />
            For an example, run <span class="mono">npm run sim -- --seed 1 --n 4 --ms 3000 --record example</span> in a
            clone, and drop the folder <span class="mono">example</span> here.
          </p>
        )}
      </div>
      {notice !== '' && (
        <p class="incident-problems" role="alert">
          {notice}
        </p>
      )}
      {loaded !== null && loaded.problems.length > 0 && <Problems problems={loaded.problems} />}
      {isShown && <Viewer tracks={loaded.tracks} />}
    </div>
  );
}

function Problems({ problems }: { problems: readonly FileProblem[] }) {
  return (
    <div class="incident-problems" role="alert">
      {problems.map(({ file, code, words, remedy, steps }, index) => (
        <p key={index}>
          <b>
            {file} {steps === 0 ? 'is left out.' : `is shown only up to step ${steps}.`}
          </b>{' '}
          {toSentence(words)} {remedy && toSentence(remedy)} <span class="mono">[{code}]</span>
        </p>
      ))}
    </div>
  );
}

function summaryOf(tracks: readonly Track[]): string {
  const steps = tracks.reduce((sum, { survey }) => sum + survey.times.length, 0);
  const members = new Set(tracks.map(({ origin }) => origin.head.member));
  return `Replayed ${pluralize(steps, 'step')} of ${pluralize(members.size, 'replica')}, each with the recorded result.`;
}

function Chooser({
  words,
  isFolder = false,
  onFiles,
}: {
  words: string;
  isFolder?: boolean;
  onFiles: (files: FlightFile[]) => void;
}) {
  return (
    <label class="incident-choose">
      {words}
      <input
        class="unseen"
        type="file"
        multiple
        {...{ webkitdirectory: isFolder }}
        onChange={({ currentTarget: input }) => {
          onFiles(chosenFiles(input.files ?? []));
          input.value = '';
        }}
      />
    </label>
  );
}

/** Accepts a drop anywhere in the window. Returns true while something is dragged over it. */
function useDrop(onDrop: (data: DataTransfer) => void): boolean {
  const [isOver, setOver] = useState(false);
  useLayoutEffect(() => {
    const stop = new AbortController();
    const handle = (event: DragEvent) => {
      event.preventDefault();
      setOver(event.type === 'dragenter' || event.type === 'dragover');
      if (event.type === 'drop' && event.dataTransfer !== null) onDrop(event.dataTransfer);
    };
    for (const type of ['dragenter', 'dragover', 'dragleave', 'drop'] as const)
      addEventListener(type, handle, { signal: stop.signal });
    return () => stop.abort();
  }, [onDrop]);
  return isOver;
}
