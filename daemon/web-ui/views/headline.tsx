// The sentence of `synod why` as the page's heading, with its remedy below. The console and the incident viewer use it,
// and so do error messages.
//
// The text up to the first semicolon becomes the heading, and the rest a smaller line. The figures in a heading change
// all the time, so screen readers get a hidden copy that changes only with the words or the tone.

import { useMemo } from 'preact/hooks';
import { toSentence } from '../format.ts';
import type { HealthStatus } from '../model.ts';

/** `names` keep their case at the start of a sentence. */
export function Headline({ tone, words, action, names }: HealthStatus & { readonly names?: readonly string[] }) {
  const [first = '', ...rest] = words.split('; ');
  // A screen reader hears a new cause, but not each new height or age.
  const spoken = useMemo(() => toSentence(first, names), [tone, first.replace(/\d[\d.,]*( m?s\b)?/g, '')]);
  return (
    <div class={`headline ${tone}`}>
      <h1>{toSentence(first, names)}</h1>
      {rest.length > 0 && <p class="more">{toSentence(rest.join('; '), names)}</p>}
      {action !== null && <p class="do">{toSentence(action, names)}</p>}
      <p class="unseen" role="status">
        {spoken}
      </p>
    </div>
  );
}
