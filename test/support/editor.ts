// Checks a config as an editor does.

import { readFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { Ajv } from 'ajv';

/** Returns the validator of the JSON Schema that this file names in `$schema`. Throws unless that is a local file. */
export function editorOf(file: string): (config: unknown) => boolean {
  const { $schema } = JSON.parse(readFileSync(file, 'utf8'));
  const schema = JSON.parse(readFileSync(new URL($schema, pathToFileURL(file)), 'utf8'));
  return new Ajv({ formats: { uri: URL.canParse } }).compile(schema);
}
