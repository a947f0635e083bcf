// The entry point of the playground. lab/build.mjs puts it into dist/playground.html, which needs no server.
//
// That file's content security policy forbids all requests. So nothing that this file imports may fetch anything.

import '../../../daemon/web-ui/look.css';
import { render } from 'preact';
import { TopBar } from '../../../daemon/web-ui/views/top.tsx';
import { Playground } from './index.tsx';

render(
  <>
    <TopBar>
      <span class="soft">Learn Paxos by playing it</span>
    </TopBar>
    <main>
      <Playground />
    </main>
  </>,
  document.getElementById('page')!,
);
