// The small cards of the console: the figures that a user feels, lists of findings, waiting epoch changes, and the form
// for a token. `Card` is the frame that the other cards use too.
//
// The cards only format the network overview, and judge nothing. A card without findings or changes draws nothing, so
// the console of a healthy network is short.

import type { ComponentChildren } from 'preact';
import { isPlainBeyondLoopback } from '../../../client/net/plain-http.ts';
import type { Finding, NetworkOverview } from '../../inspect/reports/feed.ts';
import { explorerAddress, formatDuration, joinNames, toSentence } from '../format.ts';
import type { Tone } from '../model.ts';
import type { History } from './history.ts';
import { describeTokenRefusal, type RequestFailure } from './source.ts';

export function Card({ title, tone = 'good', children }: { title: string; tone?: Tone; children: ComponentChildren }) {
  return (
    <section class={`sheet card ${tone}`} aria-label={title}>
      <h2>{title}</h2>
      {children}
    </section>
  );
}

const SERVICE: Record<NetworkOverview['service']['code'], string> = {
  idle: 'Idle',
  served: 'Served',
  slow: 'Slow',
  partial: 'Partly served',
  unknown: 'Unknown',
  uncertified: 'No proofs',
  stopped: 'Not served',
};

/** A shorter wait is normal. */
const WAIT_MS = 1000;

export function Figures({ overview, blocks }: History) {
  const { at, head, level, service, state, node } = overview;
  const { code, waitingMs, commitMs, usualMs } = service;
  const last = blocks.at(-1);
  const ms = commitMs ?? usualMs;
  const usual = usualMs === null ? '' : `usually ${formatDuration(usualMs)}`;

  return (
    <dl class="sheet figures">
      {node && <Figure name={`Users of ${node.name}`} value={SERVICE[node.code]} more="" bad={level === 'stopped'} />}
      <Figure
        name={node ? 'The network' : 'Users'}
        value={SERVICE[code]}
        more={waitingMs >= WAIT_MS ? `the oldest waits ${formatDuration(waitingMs)}` : ''}
        bad={level === 'stopped' && (node === undefined || node.code === code)}
      />
      {ms !== null && (
        <Figure name="Time to commit" value={formatDuration(ms)} more={commitMs === null ? 'usually' : usual} />
      )}
      <Figure
        name="Last block"
        value={head.height === 0 ? 0 : <a href={explorerAddress('block', head.height)}>{head.height}</a>}
        more={last ? `${formatDuration(at - last.at)} ago` : ''}
      />
      {state && (
        <Figure
          name="State certified at"
          value={String(state.certified ?? 'No block')}
          more={state.waitingMs < WAIT_MS ? '' : `later blocks have waited ${formatDuration(state.waitingMs)}`}
          bad={code === 'uncertified'}
        />
      )}
    </dl>
  );
}

function Figure({
  name,
  value,
  more,
  bad = false,
}: {
  name: string;
  value: ComponentChildren;
  more: string;
  bad?: boolean;
}) {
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
  names,
  children,
}: {
  title: string;
  tone: Tone;
  findings: readonly Finding[];
  names: readonly string[];
  children?: ComponentChildren;
}) {
  if (findings.length === 0) return null;
  return (
    <Card title={title} tone={tone}>
      {findings.map(({ code, who, words }) => (
        <p key={`${code} ${who}`}>
          {toSentence(words, names)} <span class="mono soft">[{code}]</span>
        </p>
      ))}
      {children}
    </Card>
  );
}

export function PendingChanges({ epoch, changes }: NetworkOverview) {
  if (changes.length === 0) return null;
  return (
    <Card title={`Epoch ${epoch}`}>
      {changes.map(({ from, epoch, words, signed, unsigned, need }) => (
        <div key={`${from} ${words}`}>
          <p>
            <b>
              {from === 'mempool' ? 'Submitted' : 'Drafted'} for epoch {epoch}:
            </b>{' '}
            {words.join('; ')}
          </p>
          <p class="soft">
            Signed by {joinNames(signed)} ({signed.length} of {need} needed).
            {unsigned.length > 0 && ` Not signed by ${joinNames(unsigned)}.`}
          </p>
        </div>
      ))}
    </Card>
  );
}

export function TokenForm({ refusal, onToken }: { refusal: RequestFailure; onToken: (text: string) => void }) {
  return (
    <Card title="Sign in">
      <form
        onSubmit={(event) => {
          event.preventDefault();
          onToken(String(new FormData(event.currentTarget).get('token')));
        }}
      >
        <label>
          Token <input name="token" type="password" autocomplete="off" required />
        </label>{' '}
        {isPlainBeyondLoopback(location.href) && (
          <label>
            <input type="checkbox" required /> Send it without TLS, although anybody on the path can read it
          </label>
        )}{' '}
        <button type="submit">Open</button>
      </form>
      <p role="alert" class="alarm">
        {describeTokenRefusal(refusal)}
      </p>
    </Card>
  );
}
