// `npm run accounts`, and its page in a browser.
// Suite: long, 15 s.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import t from 'tap';
import { modulePath } from '../../../daemon/own-files.ts';
import { launchBrowser } from '../../support/browser.ts';

t.setTimeout(600_000);

const demo = spawn(process.execPath, [modulePath('examples/accounts/demo.ts')], {
  stdio: ['ignore', 'pipe', 'inherit'],
});
const ended = once(demo, 'exit');
try {
  const lines = createInterface(demo.stdout)[Symbol.asyncIterator]();
  t.match((await lines.next()).value, /^Alice has 5 at height \d+/);
  const [url] = /http\S+/.exec((await lines.next()).value)!;
  const browser = await launchBrowser();
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(120_000);
    await page.goto(url);
    const bob = page.locator('section', { hasText: 'Bob' });
    await bob.getByText('Proved absent').waitFor();
    await bob.getByRole('button').click();
    await page.getByText('999,990').waitFor();
    t.equal(await bob.locator('strong').textContent(), '5');
    await page.getByRole('checkbox').check();
    t.match(await bob.getByText('Not proved').textContent(), 'value-unproven');
  } finally {
    await browser.close();
  }
} finally {
  demo.kill();
  await ended;
}
