// `npm run accounts`, and its page in a browser.
// Suite: release.

import t from 'tap';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { launchBrowser } from '../../support/browser.ts';
import { eventually } from '../../support/eventually.ts';
import { Program } from '../../support/program.ts';

t.setTimeout(600_000);

const demo = new Program([], { main: modulePath('apps/examples/accounts/demo.ts') });
try {
  await demo.printed(/^Open http\S+ /m);
  t.match(demo.stdout, /^Alice has 5 at height \d+/);
  const [url] = /http\S+/.exec(demo.stdout)!;
  const browser = await launchBrowser();
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(120_000);
    await page.goto(url);
    const bob = page.locator('section', { hasText: 'Bob' });
    await bob.getByText('Proved absent').waitFor();
    await bob.getByRole('button').click();
    await page.getByText('999,990').waitFor();
    await eventually('Bob has 5', async () => (await bob.locator('strong').textContent()) === '5');
    await page.getByRole('checkbox').check();
    t.match(await bob.getByText('Not proved').textContent(), 'value-unproven');
  } finally {
    await browser.close();
  }
} finally {
  await demo.end('SIGTERM');
}
