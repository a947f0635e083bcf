// Every generated file, by its path in the repository.

import { errorsPage } from './errors.ts';
import { httpPage } from './http.ts';
import { metricsPage } from './metrics.ts';

export const pages: Readonly<Record<string, () => string | Promise<string>>> = {
  'docs/reference/errors.md': errorsPage,
  'docs/reference/http.md': httpPage,
  'docs/reference/metrics.md': metricsPage,
};
