// The entry point of the incident viewer. lab/build.mjs puts it into dist/incident.html, which needs no server.
//
// That file's content security policy forbids all requests. So nothing that this file imports may fetch anything.

import '../../daemon/web-ui/look.css';
import { render } from 'preact';
import { TopBar } from '../../daemon/web-ui/views/top.tsx';
import { Incident } from './index.tsx';

render(
  <>
    <TopBar>
      <span class="soft">Replay an incident</span>
    </TopBar>
    <main>
      <Incident />
    </main>
  </>,
  document.getElementById('page')!,
);
