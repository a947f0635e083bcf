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

const COLUMNS_MAX = 120;

/** Returns indented JSON. An object or an array stays on one line if it fits there after `used` columns. */
export function formatJson(value: unknown, indent = '', used = 0): string {
  if (typeof value !== 'object' || value === null) return JSON.stringify(value);
  const isArray = Array.isArray(value);
  const inner = `${indent}  `;
  const items = Object.entries(value).map(([key, item]) => {
    const label = isArray ? '' : `${JSON.stringify(key)}: `;
    return label + formatJson(item, inner, inner.length + label.length);
  });
  const [open, close] = isArray ? '[]' : '{}';
  const line = `${open}${items.join(', ')}${close}`;
  if (items.length === 0 || (used + line.length < COLUMNS_MAX && !line.includes('\n'))) return line;
  return `${open}\n${inner}${items.join(`,\n${inner}`)}\n${indent}${close}`;
}
