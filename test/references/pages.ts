// Every generated file, by its path in the repository.

import { causesPage } from './causes.ts';
import { commandsPage } from './commands.ts';
import { configPage, configSchemaFile } from './config.ts';
import { errorsPage } from './errors.ts';
import { httpPage, openapiFile } from './http.ts';
import { metricsPage } from './metrics.ts';
import { proofVectorsFile } from './proof-vectors.ts';
import { wirePage } from './wire.ts';

export const pages: Readonly<Record<string, () => string | Promise<string>>> = {
  'docs/reference/causes.md': causesPage,
  'docs/reference/config.md': configPage,
  'docs/reference/config.schema.json': configSchemaFile,
  'docs/reference/commands.md': commandsPage,
  'docs/reference/errors.md': errorsPage,
  'docs/reference/http.md': httpPage,
  'docs/reference/metrics.md': metricsPage,
  'docs/reference/openapi.json': openapiFile,
  'docs/reference/proof-vectors.json': proofVectorsFile,
  'docs/reference/wire.md': wirePage,
};
