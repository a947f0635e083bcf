// The playground's one row of navigation: what the present mode offers, and a menu with everything else. The menu is
// closed until it is asked for, so a newcomer meets no protocol's name before its chapter.

import type { ComponentChildren } from 'preact';
import { CHAPTERS } from './course.ts';

const MODES = { race: 'Race', game: 'Game', scenes: 'Scenes' };

export function Bar({ children }: { children?: ComponentChildren }) {
  return (
    <div class="bar">
      {children}
      <details class="contents" key={location.hash}>
        <summary>Contents</summary>
        <nav class="sheet" aria-label="Contents">
          {CHAPTERS.map(({ name, title }, index) => (
            <a key={name} href={`#playground/course/${name}/1`}>
              {index + 1} {title}
            </a>
          ))}
          <hr />
          {Object.entries(MODES).map(([name, title]) => (
            <a key={name} href={`#playground/${name}`}>
              {title}
            </a>
          ))}
        </nav>
      </details>
    </div>
  );
}
