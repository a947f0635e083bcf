// The shell of the web page: navigation, light and dark, and the routes. This is the main file of daemon/web-ui/. A
// node and `synod console` serve the page, and build.mjs bundles it.
//
// The page has two parts, which differ in where their data comes from and in what they trust:
//   console/     the present state of a live network. It shows what its server says, and names that server.
//   explorer/    blocks, transactions and state. It verifies them in the browser, and marks the rest as claims.
// model.ts, views/ and format.ts are what the parts share.
//
// The route is in the address's fragment, and every request has a relative path. So the server needs no routing, and
// the page also works below a proxy's prefix. Only the console is part of the first
// download: the explorer brings the verifiers, and loads on demand. If a part throws while it renders, a
// message replaces that part, and the navigation still works.
//
// Every replica serves the page, because a dashboard for Grafana needs an installation and cannot verify a receipt. The
// page makes no diagnosis of its own: its headline comes from daemon/inspect/why/, as in the terminal.
//
// `preact` renders, and drawings are plain SVG, because a chart library would be larger than the whole console. Text
// from a replica, a URL or a file never becomes markup, which the content security policy enforces with Trusted Types.
// A test keeps the first view under 150 KB compressed. If the server dies, the parts that have not loaded are
// unavailable.
//
// Example: for `#explorer/block/7` the shell loads the explorer, which reads the rest of the fragment itself. With no
// fragment the shell shows the console.

import './look.css';
import { type FunctionComponent, render } from 'preact';
import { useEffect, useErrorBoundary, useLayoutEffect, useState } from 'preact/hooks';
import { BROWSING_HEADER } from '../inspect/browsing.ts';
import { Console } from './console/index.tsx';
import { capitalize } from './format.ts';
import { Headline } from './views/headline.tsx';
import { TopBar } from './views/top.tsx';

const ROUTES = ['console', 'explorer'] as const;
type Route = (typeof ROUTES)[number];

const loadExplorer = () => import('./explorer/index.tsx').then((part) => part.Explorer).catch(() => NotLoaded);

// The SDK makes some of the explorer's requests, so the mark is set here, where all requests pass.
const unmarkedFetch = globalThis.fetch;
globalThis.fetch = (resource, options) => {
  const headers = new Headers(options?.headers);
  headers.set(BROWSING_HEADER, '1');
  return unmarkedFetch(resource, { ...options, headers });
};

render(<Shell />, document.getElementById('page')!);

function Shell() {
  const [route, setRoute] = useState(currentRoute);
  useLayoutEffect(() => addEventListener('hashchange', () => setRoute(currentRoute())), []);
  useLayoutEffect(() => {
    document.title = `synod ${route}`;
  }, [route]);

  return (
    <>
      <TopBar>
        <nav aria-label="Pages">
          {ROUTES.map((each) => (
            <a key={each} href={`#${each}`} aria-current={each === route ? 'page' : undefined}>
              {capitalize(each)}
            </a>
          ))}
        </nav>
      </TopBar>
      <main>
        <RouteView key={route} route={route} />
      </main>
    </>
  );
}

function RouteView({ route }: { route: Route }) {
  const [error] = useErrorBoundary();
  const [View, setView] = useState<FunctionComponent | null>(() => (route === 'console' ? Console : null));
  useEffect(() => {
    if (route !== 'console') void loadExplorer().then((view) => setView(() => view));
  }, [route]);

  if (error) return <Headline tone="bad" words={`this page cannot show its data; ${error}`} action="reload the page" />;
  return View === null ? (
    <p class="more" role="status">
      Loading…
    </p>
  ) : (
    <View />
  );
}

function NotLoaded() {
  return (
    <Headline
      tone="bad"
      words="this part of the page did not load"
      action="check that the server runs, then reload the page"
    />
  );
}

/** The rest of the fragment belongs to the route. */
function currentRoute(): Route {
  return ROUTES.find((route) => location.hash.startsWith(`#${route}`)) ?? 'console';
}
