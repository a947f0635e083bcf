// Shows one page of the course (course.ts): the opening, a step, or a chapter's rules and code. The address names the
// chapter and the step, such as `#playground/course/raft/2`. The rules and code, opened from that step, are
// `#playground/course/raft/source/2`.
//
// A step plays either a model of a paper or synod's real code, and says which.
//   - In a model, the visitor can only answer a question. The number of the choice is one more part of the address.
//   - In a real run, the visitor may also act in the picture. A script from the address is used only if it merely adds
//     to the step's own script. So a link cannot answer a question with an unrelated run.
// An answer is judged by what happens, once the changed run has played to its end.

import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { FRAME_MS } from '../play/play.ts';
import { scriptOf, scriptText } from '../play/script.ts';
import { Bar } from './bar.tsx';
import { useClock } from './clock.tsx';
import { CHAPTERS, type Chapter, type CourseStep, type ModelStep, type RealStep } from './course.ts';
import { Tally } from './logs.tsx';
import { Screen, Theatre } from './theatre.tsx';
import { type PlaygroundVisit, useRun, variantOf, withActs } from './visit.ts';

/** A step goes on for this long after the visitor's own act. */
const AFTER_ACT_MS = 2_400;
/** How many times slower than real time a run plays after the visitor's own act. */
const SLOWDOWN_BY_HAND = { step: 20, question: 4 } as const;

const addressOf = ({ name }: Chapter, step: number | string) => `#playground/course/${name}/${step}`;
const PAGES = CHAPTERS.flatMap((chapter) => chapter.steps.map((_, i) => addressOf(chapter, i + 1)));

interface Place<Step = CourseStep> {
  readonly chapter: Chapter;
  readonly number: number;
  readonly step: Step;
  readonly visit: PlaygroundVisit;
}

/** Words between double stars are new terms. Invisible characters keep a name or a number on one line. */
const MarkedText = ({ text }: { text: string }) => (
  <>
    {text
      .replaceAll('node-', 'node-\u2060')
      .replace(/(“pay|[Pp]hase|ballot|term|slot|index|§) (?=[\dA-Z])/g, '$1\u00a0')
      .split('**')
      .map((part, index) => (index % 2 ? <b key={index}>{part}</b> : part))}
  </>
);

export function Course({ visit }: { visit: PlaygroundVisit }) {
  const [, name, ...rest] = visit.path;
  const isSource = rest[0] === 'source';
  const page = rest[isSource ? 1 : 0] ?? '1';
  useLayoutEffect(() => void scrollTo(0, 0), [name, page, isSource]);
  const chapter = CHAPTERS.find((each) => each.name === name);
  if (chapter === undefined) return <Opening />;
  const number = Math.max(1, Math.min(chapter.steps.length, Number.parseInt(page, 10) || 1));
  const step = chapter.steps[number - 1]!;
  const place = { chapter, number, visit };
  const lesson = 'story' in step ? <ModelLesson {...place} step={step} /> : <RealLesson {...place} step={step} />;
  return (
    <>
      <Bar>
        <progress aria-label="Course" max={PAGES.length} value={PAGES.indexOf(addressOf(chapter, number)) + 1} />
      </Bar>
      {isSource ? <Source {...{ chapter, number }} /> : lesson}
    </>
  );
}

function Opening() {
  return (
    <section class="opening">
      <svg viewBox="0 0 120 104" aria-hidden="true">
        <path d="M60 18L104 86H16z" />
        <circle cx={60} cy={18} r={15} />
        <circle cx={104} cy={86} r={15} />
        <circle cx={16} cy={86} r={15} />
      </svg>
      <h1>How can computers agree, when any of them may crash or lie?</h1>
      <a class="button solid" href={PAGES[0]!}>
        Start
      </a>
    </section>
  );
}

function ModelLesson(place: Place<ModelStep>) {
  const { chapter, number, step, visit } = place;
  const { question } = step;
  const choices = Object.entries(question?.choices ?? {});
  const [label, story = step.story] = choices[Number(visit.path[3]) - 1] ?? [];
  const model = useMemo(story, [story]);
  const [from, to] = model.span;
  const clock = useClock(useMemo(() => ({ from, to, at: from, plays: true }), [visit]));
  const picture = model.pictureAt(clock.at);
  const isSolved = question && label !== undefined && clock.at >= to ? question.isSolved(picture) : null;
  return (
    <Screen {...{ picture, clock }}>
      <Words {...place} isSolved={isSolved} isChanged={false}>
        {question && (
          <div class="row">
            {choices.map(([each], index) => (
              <Choice
                key={each}
                label={each}
                isChosen={each === label}
                choose={() => location.assign(addressOf(chapter, `${number}/${index + 1}`))}
              />
            ))}
          </div>
        )}
      </Words>
    </Screen>
  );
}

function RealLesson(place: Place<RealStep>) {
  const { chapter, step, visit } = place;
  const { run: written, span, view, question } = step;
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
    return { from, to, at: visit.at ?? from, plays: isChanged ? visit.plays : !question, slowdown };
  }, [visit]);
  const clock = useClock(showing);
  const isSolved = question && isChanged && clock.at >= clock.to ? question.isSolved(run) : null;
  const simple = view === 'alone' && isChanged ? 'plain' : view;
  return (
    <Theatre
      {...{ run, clock }}
      simple={simple === 'tally' ? undefined : simple}
      hasLiars={chapter === CHAPTERS.at(-1)}
      act={(acts, now) =>
        visit.load(withActs({ ...run.script, ms: run.script.ms + FRAME_MS }, acts, AFTER_ACT_MS), now, true)
      }
    >
      <Words {...place} isSolved={isSolved} isChanged={isByHand}>
        {question && (
          <div class="row">
            {Object.entries(question.choices).map(([label, acts]) => {
              const chosen = scriptOf(`${written}_${acts}`, own.ms);
              const isChosen = scriptText(chosen) === scriptText(run.script);
              return <Choice key={label} {...{ label, isChosen }} choose={() => visit.load(chosen, span[0], true)} />;
            })}
          </div>
        )}
        {view === 'tally' && <Tally run={run} at={clock.at} />}
      </Words>
    </Theatre>
  );
}

function Choice({ label, isChosen, choose }: { label: string; isChosen: boolean; choose(): void }) {
  return (
    <button type="button" class="edge choice" aria-pressed={isChosen} onClick={choose}>
      {label}
    </button>
  );
}

/** `isSolved` is null until an answer has played to its end. `isChanged` is true after an act in the picture. */
function Words(props: Place & { isSolved: boolean | null; isChanged: boolean; children: ComponentChildren }) {
  const { chapter, number, step, isSolved, isChanged, children } = props;
  const { question, source } = step;
  const address = addressOf(chapter, number);
  const page = PAGES.indexOf(address);
  const isOpen = question !== undefined && !isSolved;
  const asked = question ? `**Your turn.** ${step.text}` : step.text;
  const verdict = isSolved ? `**Yes.** ${question?.right}` : `**Not yet.** ${isChanged ? step.text : question?.wrong}`;
  const onward = page + 1 < PAGES.length ? 'Next' : 'On to the race';
  const tone = isSolved ? 'right' : 'wrong';
  return (
    <section class="sheet lesson lead" aria-label="Course">
      <h1>
        {chapter.title} <span class="soft small">{`${number} of ${chapter.steps.length}`}</span>
      </h1>
      <p class="sentence" aria-live="polite">
        <span class={isSolved === null ? '' : tone}>
          <MarkedText text={isSolved === null ? asked : verdict} />
        </span>
      </p>
      {children}
      {(isChanged || isSolved === false) && !isSolved && (
        <p class="soft small">
          {question ? '' : 'You have changed this run, so the sentence may no longer fit. '}
          <a href={address}>{question ? 'Read the question again' : 'Undo'}</a>
        </p>
      )}
      <div class="row turn">
        <a class="button" href={PAGES[page - 1] ?? '#playground'}>
          Back
        </a>
        <a class={isOpen ? 'button' : 'button solid'} href={PAGES[page + 1] ?? '#playground/race'}>
          {isOpen ? 'Skip' : onward}
        </a>
        <p class="soft small origin">
          {'story' in step ? (
            <b>A model of the paper</b>
          ) : (
            <a href={addressOf(chapter, `source/${number}`)}>synod’s real code</a>
          )}
          <cite>{source}</cite>
        </p>
      </div>
    </section>
  );
}

/** The page holds its own copy, so that it needs no network. */
function Source({ chapter, number }: Pick<Place, 'chapter' | 'number'>) {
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
        <a href={addressOf(chapter, number)}>Back to the chapter</a>
      </p>
      <h2>{chapter.code}, which synod runs</h2>
      <pre class="mono">{texts[chapter.code]}</pre>
    </section>
  );
}
