// The small cards of the console: the figures that a user feels, findings, and the epoch.

import type { ComponentChildren } from 'preact';
import type { Finding, Picture } from '../../inspect/reports/feed.ts';
import { count, duration, list, sentence } from '../format.ts';
import type { Tone } from '../model.ts';
import type { History } from './history.ts';

export function Card({ title, tone = 'good', children }: { title: string; tone?: Tone; children: ComponentChildren }) {
  return (
    <section class={`sheet card ${tone}`} aria-label={title}>
      <h2>{title}</h2>
      {children}
    </section>
  );
}

export function Figures({ picture, commits, blocks }: History) {
  const { at, waiting, head, level } = picture;
  const times = commits
    .filter((commit) => commit.at > at - 60_000)
    .map(({ ms }) => ms)
    .sort((a, b) => a - b);
  const median = times[times.length >> 1];
  const last = blocks.at(-1);
  return (
    <dl class="sheet figures">
      <Figure
        name="Oldest waiting"
        value={waiting.oldestMs === null ? 'None' : duration(waiting.oldestMs)}
        more={`${count(waiting.bundles, 'bundle')} in the pool`}
        bad={level === 'stopped' && waiting.bundles > 0}
      />
      <Figure
        name="Time to commit"
        value={median === undefined ? 'No sample' : duration(median)}
        more={`${median === undefined ? '' : `up to ${duration(times.at(-1)!)} `}in the last minute`}
      />
      <Figure
        name="Last block"
        value={String(head.height)}
        more={last === undefined ? 'no recent block' : `${duration(at - last.at)} ago`}
      />
      <Figure name={picture.source.kind === 'replica' ? 'Same height' : 'Same head'} {...agreement(picture)} />
    </dl>
  );
}

function agreement({ members, head }: Picture) {
  const known = members.filter(({ hash }) => hash !== null);
  const rivals = known.filter((one) => known.some(({ height, hash }) => height === one.height && hash !== one.hash));
  if (rivals.length > 0) return { value: 'No', more: `two hashes for block ${rivals[0]!.height}`, bad: true };
  // Under load the members' reports are never of the same instant.
  const near = members.filter(
    ({ state, height, behindMs }) => state !== 'away' && (height === head.height || (behindMs ?? Infinity) < 1000),
  );
  const others = members.filter((member) => !near.includes(member)).map(({ name }) => name);
  return {
    value: `${near.length} of ${members.length}`,
    more: others.length === 0 ? 'all within a second' : `not confirmed: ${list(others)}`,
  };
}

function Figure({ name, value, more, bad = false }: { name: string; value: string; more: string; bad?: boolean }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd class={bad ? 'value alarm' : 'value'}>{value}</dd>
      <dd class="soft small">{more}</dd>
    </div>
  );
}

export function Findings({
  title,
  tone,
  findings,
  none,
}: {
  title: string;
  tone: Tone;
  findings: readonly Finding[];
  none?: string;
}) {
  if (findings.length === 0)
    return (
      <Card title={title}>
        <p class="soft">{none}</p>
      </Card>
    );
  return (
    <Card title={title} tone={tone}>
      {findings.map(({ code, who, words }) => (
        <p key={`${code} ${who}`}>
          {sentence(words)} <span class="mono soft">[{code}]</span>
        </p>
      ))}
    </Card>
  );
}

export function Epoch({ epoch, changes }: Picture) {
  return (
    <Card title={`Epoch ${epoch}`}>
      {changes.length === 0 && <p class="soft">No change is known to be under way.</p>}
      {changes.map(({ from, epoch, words, signed, unsigned, need }) => (
        <div key={`${from} ${words}`}>
          <p>
            <b>
              {from === 'pool' ? 'Submitted' : 'Drafted'} for epoch {epoch}:
            </b>{' '}
            {words.join('; ')}
          </p>
          <p class="soft">
            Signed by {list(signed)} ({signed.length} of {need} needed).
            {unsigned.length > 0 && ` Not signed by ${list(unsigned)}.`}
          </p>
        </div>
      ))}
    </Card>
  );
}
