// Marks a new field of an answer, or a new setting, as experimental (docs/reference/compatibility.md).
// The mark reaches the OpenAPI document, the config's schema and the references. test/frozen/ leaves marked things out of
// its record, and fails if a mark stays for a second release.
//
// Never mark anything that is stored, signed, sent between nodes, or needed for a restore.

import type { z } from 'zod';

/** Returns the fields that mark an experimental schema, route or parameter. */
export const experimentalMark = (description = '') => ({
  description: `Experimental. ${description}`.trim(),
  'x-stability': 'experimental',
});

/** Returns the schema with the mark. Call it after `optional` and `describe`. */
export const experimental = <Schema extends z.ZodType>(schema: Schema): Schema =>
  schema.meta(experimentalMark(schema.description));
