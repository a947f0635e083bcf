// The drill does only what the documents and the tool say. So it quotes each command, and fails if the quotation is false.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { projectPath } from '../../../daemon/own-files.ts';
import type { Said } from './machines.ts';

const files = {
  access: 'how-to/access',
  application: 'how-to/run-an-application',
  appUpgrade: 'how-to/upgrade-an-application',
  backUp: 'how-to/back-up',
  causes: 'reference/causes',
  change: 'how-to/change-members',
  found: 'how-to/found-a-network',
  history: 'how-to/keep-history',
  install: 'how-to/install',
  move: 'how-to/move-a-replica',
  recover: 'how-to/recover-a-quorum',
  repair: 'how-to/repair-a-node',
  replace: 'how-to/replace-a-dead-host',
  restore: 'how-to/restore',
  sdk: 'reference/sdk',
  tokens: 'how-to/tokens',
  upgrade: 'how-to/upgrade',
};
type PageName = keyof typeof files;

/** Replaces the page's examples, such as `west` or `HEIGHT`, by the values of this drill. */
type Values = Readonly<Record<string, string | number>>;

/** True if the page has these words. A command must be whole: only a comment may follow it. */
function stands(page: PageName, words: string): boolean {
  const text = readFileSync(projectPath(`docs/${files[page]}.md`), 'utf8');
  const end = /^(synod|systemctl) /.test(words) ? /^( *#| *\n|`)/ : /^/;
  return text
    .split(words)
    .slice(1)
    .some((rest) => end.test(rest));
}

function quote(page: PageName, words: string, values: Values = {}): string {
  assert(stands(page, words), `docs/${files[page]}.md does not say: ${words}`);
  return filled(words, values);
}

function filled(words: string, values: Values): string {
  const examples = Object.keys(values).sort((a, b) => b.length - a.length);
  for (const example of examples) assert(words.includes(example), `no ${example} in: ${words}`);
  if (examples.length === 0) return words;
  const pattern = new RegExp(examples.map((example) => example.replace(/[$.]/g, '\\$&')).join('|'), 'g');
  return words.replace(pattern, (example) => String(values[example]));
}

/** `pages.restore(words, values)` returns words of that page: a command, a flag, or the sentence that asks for a step. */
export const pages = Object.fromEntries(
  Object.keys(files).map((page) => [page, (words: string, values?: Values) => quote(page as PageName, words, values)]),
) as Record<PageName, (words: string, values?: Values) => string>;

/** Returns the command with this beginning, from a `next:` line of the tool. */
export function next({ text }: Said, beginning: string, values: Values = {}): string {
  const found = new RegExp(`^(?:next|last)\\b.*?(${beginning}[^,\`\n]*)`, 'm').exec(text);
  assert(found, `the tool does not advise ${beginning}:\n${text}`);
  return filled(found[1]!, values);
}

/** Returns all quotations in the drill's sources, also those of days that a run does not draw. */
export function quotations(): { page: string; words: string; stands: boolean }[] {
  const folder = projectPath('test/support/drill');
  return readdirSync(folder)
    .flatMap((file) => [...readFileSync(`${folder}/${file}`, 'utf8').matchAll(/\bpages\.(\w+)\(\s*(['"])(.*?)\2/g)])
    .map(([, page, , words]) => ({ page: page!, words: words!, stands: stands(page as PageName, words!) }));
}
