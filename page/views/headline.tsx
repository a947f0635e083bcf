// The sentence of `why` as the page's heading, with its remedy below.

import { useMemo } from 'preact/hooks';
import { sentence } from '../format.ts';
import type { HealthStatus } from '../model.ts';

export function Headline({ tone, words, action }: HealthStatus) {
  const [first = '', ...rest] = words.split('; ');
  // A screen reader hears a new cause, but not each new height or age.
  const spoken = useMemo(() => sentence(first), [tone, first.replace(/\d[\d.,]*( m?s\b)?/g, '')]);
  return (
    <div class={`headline ${tone}`}>
      <h1>{sentence(first)}</h1>
      {rest.length > 0 && <p class="more">{sentence(rest.join('; '))}</p>}
      {action !== null && <p class="do">{sentence(action)}</p>}
      <p class="unseen" role="status">
        {spoken}
      </p>
    </div>
  );
}
