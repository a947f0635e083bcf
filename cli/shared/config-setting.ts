// The option `--set FIELD=VALUE`. The field's type in the config's schema decides how its value is read, and the
// value's look does not. So `dataDir=2030` is a path, and `retainMiB=100.000` is refused.

import { InvalidArgumentError, Option } from 'commander';
import type { z } from 'zod';
import { configJsonSchema } from '../../daemon/config.ts';
import { usageError } from './errors.ts';
import { parseJsonText } from './input-files.ts';
import { collectValues } from './options.ts';
import { integerParser, parseDecimal, parseOrThrow } from './values.ts';

type Schema = z.core.JSONSchema.JSONSchema;

const JSON_STRING = /"(?:\\.|[^"\\])*"/g;

export const configSettingOption = () =>
  new Option(
    '--set <field=value>',
    'set a field of the config, such as retainBlocks=100000 or peers.west=ws://10.0.0.5:7000; give a list or an ' +
      'object as JSON; repeat for several',
  ).argParser(collectValues);

/** Applies `FIELD=VALUE` to a config's document. Dots in the field lead into objects. @throws CommandError */
export function applySetting(document: Record<string, unknown>, setting: string): void {
  const [, field, text = ''] = /^([a-z0-9-]+(?:\.[a-z0-9-]+)*)=(.+)$/is.exec(setting) ?? [];
  if (field === undefined) throw usageError(`--set ${setting}: FIELD=VALUE is required, such as log.level=debug`);

  const names = field.split('.');
  const forms = names.reduce(listFormsOfField, [configJsonSchema() as Schema]);
  if (forms.length === 0) throw usageError(`--set ${field}: unknown field`, 'See docs/reference/config.md.');
  const source = `--set ${field}`;
  const value = parseOrThrow(source, text, () => parseValue(forms, text, source));

  let parent = document;
  for (const name of names.slice(0, -1)) {
    const inner = { ...Object(parent[name]) };
    parent[name] = inner;
    parent = inner;
  }
  parent[names.at(-1)!] = value;
}

/** Returns one schema for each type that this field may have. */
function listFormsOfField(parents: readonly Schema[], name: string): Schema[] {
  return parents.flatMap(({ properties = {}, additionalProperties }) => {
    const field = Object.hasOwn(properties, name) ? properties[name] : additionalProperties;
    if (typeof field !== 'object') return [];
    return field.type === undefined ? (field.anyOf ?? []) : [field];
  });
}

function parseValue(forms: readonly Schema[], text: string, source: string): unknown {
  const allows = (type: Schema['type']): boolean => forms.some((form) => form.type === type);
  const isJson =
    (allows('object') && text.startsWith('{')) ||
    (allows('array') && text.startsWith('[')) ||
    (allows('string') && text.startsWith('"')) ||
    (allows('boolean') && (text === 'true' || text === 'false')) ||
    (allows('null') && text === 'null');
  if (isJson) {
    // JSON would read 100.000 as 100 too.
    for (const number of text.replace(JSON_STRING, '').match(/\d+\.\d+/g) ?? []) parseDecimal(number);
    return parseJsonText(text, source);
  }

  // A field for a number may also take a word, such as `all`.
  if (forms.some((form) => form.const === text)) return text;
  if (allows('integer')) return integerParser(0)(text);
  if (allows('number')) return parseDecimal(text);
  if (allows('string')) return text;
  if (allows('boolean')) throw new InvalidArgumentError('true or false.');
  throw new InvalidArgumentError(allows('array') ? 'a list in JSON, such as ["a","b"].' : 'an object in JSON.');
}
