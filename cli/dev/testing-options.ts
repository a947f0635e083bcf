// Checks the options of `startNetwork`, and words each refusal with the option's name.

import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { z } from 'zod';
import { resolveAppModule } from '../../daemon/process/project-files.ts';
import { membersMin, protocols } from '../../protocol/base/modes.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { SERVING_TIMEOUT_MS } from './dev-serving.ts';

const optionsSchema = z.strictObject({
  members: z.int().max(128).optional(),
  protocol: z.enum(protocols).default('pbft'),
  permissioned: z.boolean().default(false),
  // A URL arrives as its text.
  app: z
    .string()
    .min(1)
    .transform((app) => (app.startsWith('file:') ? fileURLToPath(app) : app))
    .optional(),
  appOptions: z.array(z.string()).optional(),
  appSettings: z.json().optional(),
  parameters: z.record(z.string(), z.int().min(0)).default({}),
  timeoutMs: z.number().positive().default(SERVING_TIMEOUT_MS),
});

export type CheckedStartOptions = z.output<typeof optionsSchema> & { readonly members: number };

export function checkStartOptions(given: unknown): CheckedStartOptions {
  const refusal = (problem: string) =>
    usageError(`startNetwork: ${problem}`, `The options are ${Object.keys(optionsSchema.shape).join(', ')}.`);

  const parsed = optionsSchema.safeParse(given);
  if (!parsed.success) {
    const { path, message } = parsed.error.issues[0]!;
    throw refusal(`${path.join('.') || 'options'}: ${message}`);
  }

  const { protocol, app, members = membersMin(protocol) } = parsed.data;
  if (members < membersMin(protocol)) throw refusal(`members: ${protocol} needs at least ${membersMin(protocol)}`);
  for (const name of ['appOptions', 'appSettings'] as const)
    if (app === undefined && parsed.data[name] !== undefined) throw refusal(`${name} needs the option app`);

  if (app !== undefined && !existsSync(resolveAppModule(app)))
    throw new CommandError({
      code: 'app-missing',
      sentence: `the application ${resolveAppModule(app)} does not exist`,
      remedy:
        "A relative path begins at the current folder. Beside a test, use new URL('./ledger.js', import.meta.url).",
    });
  return { ...parsed.data, members };
}
