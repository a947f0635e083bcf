// Copies the project's Markdown files for VitePress, with everything that they link to.
//
// A clone may have no public address, so the site holds each linked source file itself, as plain text.
// A linked folder becomes a page that lists its files.

import { cpSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';

/** Matches code, which must stay as it is, or the target of a relative link. */
const LINK = /```.*?```|`[^`\n]*`|(?<=\]\(|^\[[^\]\n]+\]: )(?![a-z]+:)([^)#\s]+)/gms;
const FRONT_PAGE = 'tools/site/front-page.md';
const BUILD_OUTPUT = /^(\..*|node_modules|target|__pycache__)$/;

/** Writes the front page, the README and all pages behind them into `root`. Throws if a linked file is missing. */
export function copyPages(root) {
  const pages = new Set([FRONT_PAGE, 'README.md']);

  /** Adds a file or a folder of the project to the site, and returns its path there. */
  const publish = (path) => {
    if (path.endsWith('.md') || isFolder(path)) {
      pages.add(path);
      return pagePathOf(path);
    }

    const isImage = /\.(svg|png)$/.test(path);
    if (isImage) cpSync(path, join(root, path));

    // A web server may hide a folder whose name begins with a dot.
    const copy = isImage || path.endsWith('.json') ? path : `source/${path.replace(/^\./, '')}.txt`;
    cpSync(path, join(root, 'public', copy));
    return copy;
  };

  for (const page of pages) {
    const folder = isFolder(page) ? page : dirname(page);
    const file = pagePathOf(page);
    const markdown = isFolder(page) ? listFolder(page) : readFileSync(page, 'utf8');
    const relink = (match, target) => (target ? `./${relative(dirname(file), publish(join(folder, target)))}` : match);

    mkdirSync(join(root, dirname(file)), { recursive: true });
    writeFileSync(join(root, file), markdown.replace(LINK, relink));
  }
}

const isFolder = (path) => statSync(path).isDirectory();

function pagePathOf(path) {
  if (path === FRONT_PAGE) return 'index.md';
  return isFolder(path) ? join(path.replace(/^\./, ''), 'index.md') : path;
}

/** Returns a page with a link to each entry of the folder. */
function listFolder(folder) {
  const titleOf = (name) =>
    (name.endsWith('.md') && /^# (.*)/.exec(readFileSync(join(folder, name), 'utf8'))?.[1]) || name;
  const names = readdirSync(folder).filter((name) => !BUILD_OUTPUT.test(name));
  return `# ${folder}\n\n${names.map((name) => `- [${titleOf(name)}](${name})\n`).join('')}`;
}
