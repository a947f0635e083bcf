// Serves the built web page (daemon/web-ui/), from dist/www. The folder is listed once at the start, and each file gets
// its own route. So no part of a request ever becomes a path on disk.
//
// A file is read and compressed at its first request, and then stays in memory. The content security policy lets the
// page load from and connect to this node only.

import { existsSync, readdirSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { extname, join } from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { projectPath } from '../process/project-files.ts';
import { publicRoute, type Route } from './exchange.ts';
import { httpProblem } from './problem.ts';

export const PAGE_FOLDER = projectPath('dist/www');

const types: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.txt': 'text/plain; charset=utf-8',
  '.svg': 'image/svg+xml',
};

/** [CON-1] The headers of every file. The page may load only from this node, and no other page may frame it. */
const headers = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
  'referrer-policy': 'no-referrer',
  vary: 'accept-encoding',
};

/** Returns the names of the page's files. Empty if the page is not built. */
export const listPageFiles = (folder = PAGE_FOLDER): string[] =>
  existsSync(join(folder, 'index.html')) ? readdirSync(folder).filter((name) => extname(name) in types) : [];

export function pageRoutes(folder = PAGE_FOLDER): Route[] {
  const routes = listPageFiles(folder).map((name): Route => {
    const readAndCompress = async () => {
      const plain = await readFile(join(folder, name));
      return { plain, packed: await promisify(gzip)(plain, { level: 9 }) };
    };

    let loaded: ReturnType<typeof readAndCompress> | undefined;
    const answer: Route['handle'] = async ({ request }) => {
      loaded ??= readAndCompress();
      const { plain, packed } = await loaded.catch((error) => {
        loaded = undefined;
        throw error;
      });

      const reply = { status: 200, contentType: types[extname(name)]!, body: plain, headers };
      const takesGzip = /\bgzip\b(?!\s*;\s*q=0(\.0*)?\s*(,|$))/.test(String(request.headers['accept-encoding']));
      return takesGzip ? { ...reply, body: packed, headers: { ...headers, 'content-encoding': 'gzip' } } : reply;
    };

    return publicRoute(name === 'index.html' ? '/' : `/${name}`, answer);
  });

  const answer = () => httpProblem('not-found', 'the page is not built: run `npm run build`, and restart');
  return routes.length > 0 ? routes : [publicRoute('/', answer)];
}
