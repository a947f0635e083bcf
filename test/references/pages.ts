// Every generated file, by its path in the repository.

import { metricsPage } from './metrics.ts';

export const pages: Readonly<Record<string, () => string | Promise<string>>> = {
  'docs/reference/metrics.md': metricsPage,
};
