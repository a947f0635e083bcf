// Generates docs/reference/config.md and the JSON Schema beside it.

import type { z } from 'zod';
import { configJsonSchema } from '../../daemon/config.ts';
import { code, page, sentences, table } from './markdown.ts';

type Schema = z.core.JSONSchema.JSONSchema;

const shown = (value: unknown) => (typeof value === 'number' ? value.toLocaleString('en') : code(String(value)));

function valuesOf({ anyOf, enum: words, const: only, minimum, maximum }: Schema): string {
  if (anyOf !== undefined) return anyOf.map(valuesOf).filter(Boolean).join(', or ');
  if (words !== undefined) return words.map(shown).join(', ');
  if (only !== undefined) return shown(only);
  if (minimum === undefined) return '';
  return (maximum ?? Infinity) >= 2 ** 32 ? `from ${shown(minimum)}` : `${shown(minimum)} to ${shown(maximum)}`;
}

/** Returns one row for each setting. Throws if one has no description. */
export function rowsOf({ properties = {}, required = [] }: Schema, prefix = ''): string[][] {
  return Object.entries(properties as Record<string, Schema>).flatMap(([name, schema]) => {
    const { description, default: fallback } = schema;
    const inner = rowsOf(schema.anyOf?.[0] ?? schema, `${prefix}${name}.`);
    if (description === undefined) {
      if (inner.length === 0) throw new Error(`daemon/config.ts: describe ${prefix}${name}`);
      return inner;
    }
    const usual = fallback === undefined || typeof fallback === 'object' ? '' : shown(fallback);
    return [
      [code(prefix + name), description, valuesOf(schema), required.includes(name) ? 'required' : usual],
      ...inner,
    ];
  });
}

export const configSchemaFile = (): string => `${JSON.stringify(configJsonSchema(), null, 2)}\n`;

export const configPage = (): string =>
  page('Config', '`daemon/config.ts`', [
    sentences(
      'Each node has one JSON file. Paths are relative to the file, and an unknown field is an error. ' +
        'The [parameters](wire.md#genesis-document) of the protocol are not here, because all replicas must use the same.',
    ),
    table(['field', 'meaning', 'values', 'default'], rowsOf(configJsonSchema())),
    '## Editors',
    sentences(
      'A new config names `config.schema.json` beside it in `$schema`, so an editor completes and checks it offline. ' +
        "After an upgrade, replace that file with [this version's](config.schema.json).",
    ),
  ]);
