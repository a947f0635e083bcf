// Helpers that the generators of the reference pages share.

export const code = (text: string): string => `\`${text}\``;

export function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]) => `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`;
  return [line(head), `|${'---|'.repeat(head.length)}`, ...rows.map(line)].join('\n');
}

/** Puts each sentence of a paragraph on a line of its own, as in all our Markdown. */
export const sentences = (text: string): string => text.replace(/(?<=[.?]) (?=[A-Z`])/g, '\n');

/** Joins the blocks of a page. `source` names the code to edit instead of the page. */
export const page = (title: string, source: string, blocks: readonly string[]): string =>
  `${[`# ${title}`, `<!-- \`npm run docs\` generates this page from ${source}. -->`, ...blocks].join('\n\n')}\n`;
