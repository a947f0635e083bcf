// Headless Chromium for tests.

import { existsSync } from 'node:fs';
import { type Browser, chromium, type Page } from 'playwright-core';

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

/** Drops as a file manager does. An event made by a script holds no folders, and has other rights. */
export async function dropFiles(page: Page, files: string[], place: { x: number; y: number }): Promise<void> {
  const devTools = await page.context().newCDPSession(page);
  const data = { items: [], files, dragOperationsMask: 1 };
  // The pointer reaches its target only at the last moment, as it does if the page is drawn anew.
  for (const type of ['dragEnter', 'dragOver'] as const)
    await devTools.send('Input.dispatchDragEvent', { type, x: 2, y: 2, data });
  await devTools.send('Input.dispatchDragEvent', { type: 'drop', ...place, data });
}
