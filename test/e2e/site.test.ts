// Builds the documentation site, and reads it in Chromium: its links, its search, and its pages on a phone.
// With SYNOD_SCREENSHOTS=DIR, the test keeps screenshots.
// Suite: release.

import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { launchBrowser } from '../support/browser.ts';
import { eventually } from '../support/eventually.ts';
import { Program } from '../support/program.ts';

t.setTimeout(0);

/** Questions of an operator, each with the guide that answers it, and perhaps the start of a section's anchor. */
const QUESTIONS = {
  'How do I sign with an HSM?': 'how-to/sign-in-a-device',
  'genesis ceremony': 'manual/found-a-network',
  'How do I take a backup?': 'manual/back-up',
  'rolling upgrade': 'manual/upgrade',
  'How do I add a member?': 'manual/change-members',
  'renew a TLS certificate': 'how-to/tls',
  'log retention and compaction': 'how-to/keep-history',
  'disaster recovery after quorum loss': 'manual/recover',
  'Prometheus alerts': 'manual/monitor',
  'hardware requirements': 'how-to/size-a-host',
  'consumer offset': 'how-to/watch-reader-lag',
  'maximum message size': 'reference/node',
  'Helm chart': 'how-to/run-in-kubernetes',
  'API authentication': 'manual/tokens',
  'key rotation': 'manual/change-members',
  troubleshooting: 'manual/find-out-why-it-stalls',
  'a firm leaves the consortium': 'manual/change-members',
  'firewall ports': 'manual/found-a-network',
  'incident viewer': 'how-to/replay-an-incident',
  postmortem: 'how-to/replay-an-incident',
  linearizability: 'applications/reads',
  idempotent: 'manual/own-ledger#duplicate',
  idempotence: 'manual/own-ledger#duplicate',
  'exactly once': 'manual/own-ledger#deduplication',
  'at least once': 'manual/own-ledger#deduplication',
  'Idempotency-Key': 'manual/own-ledger#duplicate',
  duplicates: 'manual/own-ledger#duplicate',
  'replay protection': 'manual/own-ledger#duplicate',
};
const BASE = '/synod/';

// The tools are installed outside the repository, because other tests read and copy its files meanwhile.
const root = mkdtempSync(join(tmpdir(), 'synod-site-test-'));
cpSync(projectPath('tools'), root, { recursive: true, filter: (path) => basename(path) !== 'node_modules' });
execFileSync('npm', ['ci', '--prefer-offline'], { cwd: root });

const site = join(root, 'built');
const server = new Program(['--serve', '--base', BASE, site], {
  main: join(root, 'site/build.mjs'),
  cwd: projectPath('.'),
});
const browser = await launchBrowser();
t.teardown(async () => {
  await browser.close();
  await server.end();
  rmSync(root, { recursive: true });
});
await server.printed(/Open http\S+\n/);
const home = /Open (http\S+)/.exec(server.stdout)![1]!;

const pages = readdirSync(site, { recursive: true, encoding: 'utf8' }).filter(
  (path) => path.endsWith('.html') && !/^(sdk\/|playground|incident|404)/.test(path),
);
const read = (path: string) => readFileSync(join(site, path), 'utf8');

const problems: string[] = [];
const page = await browser.newPage();
page.setDefaultTimeout(120_000);
page.on('pageerror', (error) => problems.push(`${page.url()}: ${error.message}`));
page.on(
  'request',
  (request) => /^http/.test(request.url()) && !request.url().startsWith(home) && problems.push(request.url()),
);

async function keepScreenshot(name: string): Promise<void> {
  const folder = process.env.SYNOD_SCREENSHOTS;
  if (folder) await page.screenshot({ path: join(folder, `site-${name.replaceAll('/', '-')}.png`) });
}

t.test('every link, anchor and picture leads somewhere', async (t) => {
  const urls = pages.flatMap((path) =>
    [...read(path).matchAll(/ (?:href|src)="([^"]*)"/g)].map(([, target = '']) => new URL(target, home + path)),
  );
  const ownUrls = new Set(urls.filter(({ origin }) => home.startsWith(origin)).map(({ href }) => href));

  const deadUrls = [...ownUrls].filter((url) => {
    const [path = '', anchor] = decodeURI(url.replace(home, '')).split('#');
    const file = path.replace(/(^|\/)$/, '$1index.html');
    return !existsSync(join(site, file)) || (anchor && !read(file).includes(`id="${anchor}"`));
  });

  t.ok(ownUrls.size > pages.length);
  t.strictSame(deadUrls, []);
});

t.test('the sidebar has every page for users', async (t) => {
  const sidebar = /<aside class="VPSidebar.*?<\/aside>/s.exec(read('README.html'))![0];
  const forUsers = readdirSync(projectPath('docs'), { recursive: true, encoding: 'utf8' }).filter((path) =>
    /^[^/]+\/[^/]+\.md$/.test(path),
  );

  t.strictSame(
    forUsers.filter((path) => !sidebar.includes(path.replace(/md$/, 'html'))),
    [],
  );
});

t.test(
  "the front page leads to the HTTP reference, the course, the incident viewer and the SDK's reference",
  async (t) => {
    const titles = {
      'HTTP API': /HTTP/,
      Course: /Learn Paxos/,
      'Incident viewer': /synod incident/,
      'Replay an incident': /synod incident/,
      'SDK reference': /SDK/,
    };
    for (const [name, title] of Object.entries(titles)) {
      await page.goto(home);
      await keepScreenshot('front');
      await page.getByRole('link', { name, exact: true }).click();
      await eventually(`${name} opens`, async () => title.test(await page.title().catch(() => '')));
    }

    const { exports } = JSON.parse(readFileSync(projectPath('package.json'), 'utf8'));
    for (const subpath of Object.keys(exports))
      t.match(read('sdk/index.html'), `>${subpath.replace('.', 'synod')}</a>`);
    t.match(read('sdk/classes/synod.Client.html'), 'submitBundle');
  },
);

t.test("an operator's question finds its guide among the first three results", async (t) => {
  await page.goto(home, { waitUntil: 'networkidle' });
  await page.getByRole('button', { name: 'Search' }).click();
  const input = page.locator('#localsearch-input');
  const results = page.locator('a.result');

  for (const [question, guide] of Object.entries(QUESTIONS)) {
    await input.fill('');
    await results.first().waitFor({ state: 'detached' });
    await input.fill(question);
    await results.first().waitFor();

    const links = await Promise.all((await results.all()).slice(0, 3).map((result) => result.getAttribute('href')));
    t.match(links.join(' '), `/${guide.replace(/#|$/, '.html$&')}`, question);
  }
  await keepScreenshot('search');
});

t.test('the top bar fits on a tablet', async (t) => {
  await page.setViewportSize({ width: 768, height: 1_024 });
  await page.goto(home);
  t.equal(await page.evaluate('document.documentElement.scrollWidth'), 768);
});

t.test('no page is wider than a phone, throws, or asks another host', async (t) => {
  const width = 375;
  await page.setViewportSize({ width, height: 1_400 });

  for (const path of pages) {
    await page.goto(home + path);
    const pageWidth = await page.evaluate<number>('document.documentElement.scrollWidth');
    if (pageWidth > width) problems.push(`${path} is ${pageWidth} pixels wide`);
    await keepScreenshot(path);
  }

  t.strictSame(problems, []);
});
