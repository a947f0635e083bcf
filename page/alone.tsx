// The playground without the rest of the page. page/build.mjs puts it into one HTML file, which needs no server.

import './look.css';
import { render } from 'preact';
import { Playground } from './playground/index.tsx';
import { Top } from './views/top.tsx';

render(
  <>
    <Top>
      <span class="soft">Learn Paxos by playing it</span>
    </Top>
    <main>
      <Playground />
    </main>
  </>,
  document.getElementById('page')!,
);
