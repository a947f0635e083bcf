// Headless Chromium for tests.

import { existsSync } from 'node:fs';
import { type Browser, chromium } from 'playwright-core';

const usualPaths = [
  '/usr/bin/chromium',
  '/usr/bin/chromium-browser',
  '/usr/bin/google-chrome',
  '/Applications/Google Chrome.app/Contents/MacOS/Google Chrome',
];

/** Starts a browser, which the caller must close. Rejects if none is installed. */
export async function launchBrowser(): Promise<Browser> {
  const { SYNOD_CHROMIUM: given } = process.env;
  const paths = given === undefined ? usualPaths : [given];
  const executablePath = paths.find((path) => existsSync(path));
  if (executablePath === undefined)
    throw new Error(
      `No Chromium at ${paths.join(', ')}. Run "apt-get install chromium", or set SYNOD_CHROMIUM to its path.`,
    );
  return chromium.launch({ executablePath });
}
