// Shows one page of the course (course.ts): a step, a chapter's question, or its rules and code. The address names the
// chapter and the step, such as `#playground/course/raft/2`.
//
// The visitor may change the step's run, by a choice or by acting in the picture. A script from the address is used
// only if it merely adds to the step's own script. So a link cannot answer a question with an unrelated run. The answer
// is judged once the changed run has played to its end.

import { useEffect, useMemo, useState } from 'preact/hooks';
import { FRAME_MS } from '../../sim/play/play.ts';
import { scriptOf, scriptText } from '../../sim/play/script.ts';
import { useClock } from './clock.tsx';
import { CHAPTERS, type Chapter } from './course.ts';
import { Tally } from './stage.tsx';
import { Theatre } from './theatre.tsx';
import { type PlaygroundVisit, useRun, variantOf, withActs } from './visit.ts';

/** A step goes on for this long after the visitor's own act. */
const AFTER_ACT_MS = 2_400;
/** How many times slower than real time a run plays after the visitor's own act. */
const SLOWDOWN_BY_HAND = { step: 20, question: 4 } as const;

const addressOf = ({ name }: Chapter, step: number | string = 1) => `#playground/course/${name}/${step}`;
const PAGES = CHAPTERS.flatMap((chapter) =>
  [...chapter.steps, chapter.question].map((_, i) => addressOf(chapter, i + 1)),
);

/**
 * Words between double stars are the terms of the chapter's paper. A word joiner keeps a replica's name on one line.
 */
const MarkedText = ({ text }: { text: string }) => (
  <>
    {text
      .replaceAll('node-', 'node-\u2060')
      .split('**')
      .map((part, index) => (index % 2 ? <b key={index}>{part}</b> : part))}
  </>
);

export function Course({ visit }: { visit: PlaygroundVisit }) {
  const [, name, number = '1'] = visit.path;
  const chapter = CHAPTERS.find((each) => each.name === name) ?? CHAPTERS[0]!;
  const index = Math.max(0, Math.min(chapter.steps.length, (Number.parseInt(number, 10) || 1) - 1));
  return (
    <>
      <nav class="chapters" aria-label="Chapters">
        {CHAPTERS.map((each, position) => (
          <a
            key={each.name}
            href={addressOf(each)}
            aria-current={each === chapter ? 'step' : undefined}
            aria-label={`${position + 1} ${each.title}`}
          >
            {position + 1} <span>{each.title}</span>
          </a>
        ))}
      </nav>
      {number === 'source' ? <Source chapter={chapter} /> : <Lesson {...{ chapter, index, visit }} />}
    </>
  );
}

function Lesson({ chapter, index, visit }: { chapter: Chapter; index: number; visit: PlaygroundVisit }) {
  const question = index === chapter.steps.length ? chapter.question : null;
  const { text, run: written, span, view } = question ?? chapter.steps[index]!;
  const own = scriptOf(written, span[1] + FRAME_MS);
  const changed = variantOf(visit, own);
  const run = useRun(changed ?? own);
  const isChanged = changed !== null;
  const isByHand = run.script.ms > own.ms;
  const showing = useMemo(() => {
    const to = Math.min(run.ms, isByHand ? run.ms : span[1]);
    const from = Math.min(span[0], to);
    // The visitor must be able to watch what his act does, but should not wait long for an answer.
    const slowdownByHand = question ? SLOWDOWN_BY_HAND.question : SLOWDOWN_BY_HAND.step;
    const slowdown = isByHand ? slowdownByHand : undefined;
    return { from, to, at: visit.at ?? from, plays: isChanged ? visit.plays : question === null, slowdown };
  }, [visit]);
  const clock = useClock(showing);
  const page = PAGES.indexOf(addressOf(chapter, index + 1));
  const isSolved = question !== null && isChanged && clock.at >= clock.to ? question.isSolved(run) : null;
  return (
    <Theatre
      {...{ run, clock }}
      isAlone={view === 'alone' && !isChanged}
      act={(acts, now) =>
        visit.load(withActs({ ...run.script, ms: run.script.ms + FRAME_MS }, acts, AFTER_ACT_MS), now, true)
      }
    >
      <section class="sheet lesson lead" aria-label="Course">
        <h1>
          {chapter.title}{' '}
          <span class="soft small">{question ? 'Your turn' : `${index + 1} of ${chapter.steps.length}`}</span>
        </h1>
        <p class="sentence" aria-live="polite">
          {isSolved === null ? (
            <MarkedText text={text} />
          ) : (
            <span class={isSolved ? 'right' : 'wrong'}>
              <MarkedText
                text={isSolved ? `**Yes.** ${question?.right}` : `**Not yet.** ${isByHand ? text : question?.wrong}`}
              />
            </span>
          )}
        </p>
        {question && !isSolved && (
          <div class="row">
            {Object.entries(question.choices).map(([label, acts]) => {
              const chosen = scriptOf(`${written}_${acts}`, own.ms);
              return (
                <button
                  key={label}
                  type="button"
                  class="edge"
                  aria-pressed={scriptText(chosen) === scriptText(run.script)}
                  onClick={() => visit.load(chosen, span[0], true)}
                >
                  {label}
                </button>
              );
            })}
          </div>
        )}
        {view === 'tally' && <Tally run={run} at={clock.at} />}
        {isChanged && !isSolved && (
          <p class="soft small">
            {question ? '' : 'You have changed this run, so the sentence may no longer fit. '}
            <a href={addressOf(chapter, index + 1)}>{question ? 'Read the question again' : 'Undo'}</a>
          </p>
        )}
        <div class="row turn">
          <a class="button" href={PAGES[page - 1] ?? addressOf(chapter)}>
            Back
          </a>
          <a class={question && !isSolved ? 'button' : 'button solid'} href={PAGES[page + 1] ?? '#playground/race'}>
            {question ? labelAfterQuestion(isSolved, page) : 'Next'}
          </a>
          <a class="soft small" href={addressOf(chapter, 'source')}>
            Rules and code
          </a>
        </div>
      </section>
    </Theatre>
  );
}

/** Returns the label of the link that leads on from the question on this page. */
function labelAfterQuestion(isSolved: boolean | null, page: number): string {
  if (!isSolved) return 'Skip';
  return page + 1 < PAGES.length ? 'Next chapter' : 'On to the race';
}

/** The page holds its own copy, so that it needs no network. */
function Source({ chapter }: { chapter: Chapter }) {
  const [texts, setTexts] = useState<Readonly<Record<string, string>>>({});
  useEffect(() => void import('synod:sources').then(({ sources }) => setTexts(sources)), []);
  return (
    <section class="sheet source" aria-label="Rules and code">
      <h1>{chapter.title}: rules and code</h1>
      <p class="soft">
        From synod’s specification, docs/reference/spec.md. A number in brackets is a section of the paper.
      </p>
      {chapter.rules.map((tag) => (
        <p key={tag}>
          <b>{tag}</b> {texts[tag]}
        </p>
      ))}
      <p>
        <a href={addressOf(chapter)}>Back to the chapter</a>
      </p>
      <h2>{chapter.code}, which the picture runs</h2>
      <pre class="mono">{texts[chapter.code]}</pre>
    </section>
  );
}
