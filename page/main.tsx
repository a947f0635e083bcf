// The shell of the page: navigation, light and dark, and the routes. Only the console is part of the first download.

import './look.css';
import { type FunctionComponent, render } from 'preact';
import { useEffect, useErrorBoundary, useLayoutEffect, useState } from 'preact/hooks';
import { Console } from './console/index.tsx';
import { capital } from './format.ts';
import { Headline } from './views/headline.tsx';

const ROUTES = ['console', 'explorer', 'playground', 'incident'] as const;
type Route = (typeof ROUTES)[number];

const loaders = {
  explorer: () => import('./explorer/index.tsx').then((part) => part.Explorer).catch(() => NotLoaded),
  playground: () => import('./playground/index.tsx').then((part) => part.Playground).catch(() => NotLoaded),
  incident: () => import('./incident/index.tsx').then((part) => part.Incident).catch(() => NotLoaded),
};

// zod would otherwise probe for `eval`, which the content security policy reports as a violation.
Object.assign(globalThis, { __zod_globalConfig: { jitless: true } });
render(<Shell />, document.getElementById('page')!);

function Shell() {
  const [route, setRoute] = useState(currentRoute);
  useLayoutEffect(() => addEventListener('hashchange', () => setRoute(currentRoute())), []);
  useLayoutEffect(() => {
    document.title = `synod ${route}`;
  }, [route]);
  return (
    <>
      <header class="top">
        <span class="mark">
          <img src="icon.svg" alt="" width={16} height={16} />
          synod
        </span>
        <nav aria-label="Pages">
          {ROUTES.map((each) => (
            <a key={each} href={`#${each}`} aria-current={each === route ? 'page' : undefined}>
              {capital(each)}
            </a>
          ))}
        </nav>
        <button type="button" aria-label="Switch between light and dark" onClick={switchLook}>
          <span class="half" />
        </button>
      </header>
      <main>
        <Part key={route} route={route} />
      </main>
    </>
  );
}

function Part({ route }: { route: Route }) {
  const [error] = useErrorBoundary();
  const [View, setView] = useState<FunctionComponent | null>(() => (route === 'console' ? Console : null));
  useEffect(() => {
    if (route !== 'console') void loaders[route]().then((view) => setView(() => view));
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

function switchLook(): void {
  const root = document.documentElement;
  const look =
    root.getAttribute('data-look') ?? (matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light');
  root.setAttribute('data-look', look === 'dark' ? 'light' : 'dark');
}
