// The drill types only commands that the documents or the tool give. So it quotes each command, option and path from
// its page, and fails if the page no longer has it. Only the code of a page can be quoted, so that its sentences are
// free to change.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { projectPath } from '../../../daemon/process/project-files.ts';
import type { Said } from './machines.ts';

const files = {
  access: 'manual/access',
  application: 'applications/run-an-application',
  appUpgrade: 'applications/upgrade-an-application',
  backUp: 'manual/back-up',
  change: 'manual/change-members',
  device: 'how-to/sign-in-a-device',
  evidence: 'how-to/handle-evidence',
  found: 'manual/found-a-network',
  install: 'how-to/install',
  kubernetes: 'how-to/run-in-kubernetes',
  observer: 'how-to/run-an-observer',
  recover: 'manual/recover',
  serve: 'how-to/serve-users',
  takeover: 'manual/end-a-takeover',
  tokens: 'manual/tokens',
  upgrade: 'manual/upgrade',
};
type PageName = keyof typeof files;

/** Replaces the page's examples, such as `west` or `HEIGHT`, by the values of this drill. */
type Values = Readonly<Record<string, string | number>>;

/** Returns the fenced blocks and the code spans of a page, with their backticks. */
function codeOf(page: PageName): string {
  const text = readFileSync(projectPath(`docs/${files[page]}.md`), 'utf8');
  return [...text.matchAll(/```[\s\S]*?```|`[^`\n]+`/g)].map(([found]) => found).join('\n');
}

/** Returns the content of the page's fenced blocks in this language. */
export function blocksOf(page: PageName, language: string): string[] {
  const [, ...rests] = codeOf(page).split(`\`\`\`${language}\n`);
  assert(rests.length > 0, `docs/${files[page]}.md has no block of ${language}`);
  return rests.map((rest) => rest.slice(0, rest.indexOf('```')));
}

export const blockOf = (page: PageName, language: string): string => blocksOf(page, language)[0]!;

/** True if the page's code has this text. A command must be whole: only a comment may follow it. */
function stands(page: PageName, code: string): boolean {
  const end = /^(synod|systemctl) /.test(code) ? /^( *#| *\n|`)/ : /^/;
  return codeOf(page)
    .split(code)
    .slice(1)
    .some((rest) => end.test(rest));
}

function quote(page: PageName, code: string, values: Values = {}): string {
  assert(stands(page, code), `docs/${files[page]}.md has no such code: ${code}`);
  return filled(code, values);
}

/** Returns the code with these values. Throws if the code lacks one of the examples. */
export function filled(code: string, values: Values): string {
  const examples = Object.keys(values).sort((a, b) => b.length - a.length);
  for (const example of examples) assert(code.includes(example), `no ${example} in: ${code}`);
  if (examples.length === 0) return code;
  const pattern = new RegExp(examples.map((example) => example.replace(/[$.]/g, '\\$&')).join('|'), 'g');
  return code.replace(pattern, (example) => String(values[example]));
}

/** `pages.recover(code, values)` returns code of that page: a command, an option, a path or an error's code. */
export const pages = Object.fromEntries(
  Object.keys(files).map((page) => [page, (code: string, values?: Values) => quote(page as PageName, code, values)]),
) as Record<PageName, (code: string, values?: Values) => string>;

/** Returns the command with this beginning, from a `next:` line of the tool. */
export function next({ text }: Said, beginning: string, values: Values = {}): string {
  const found = new RegExp(`^(?:next|last)\\b.*?(${beginning}[^,\`\n]*)`, 'm').exec(text);
  assert(found, `the tool does not advise ${beginning}:\n${text}`);
  return filled(found[1]!, values);
}

/** Returns all quotations in the drill's sources, also those of days that a run does not draw. */
export function quotations(): { page: string; code: string; stands: boolean }[] {
  const folder = projectPath('test/support/drill');
  return readdirSync(folder)
    .flatMap((file) => [...readFileSync(`${folder}/${file}`, 'utf8').matchAll(/\bpages\.(\w+)\(\s*(['"])(.*?)\2/g)])
    .map(([, page, , code]) => ({ page: page!, code: code!, stands: stands(page as PageName, code!) }));
}
