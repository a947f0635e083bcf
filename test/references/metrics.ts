// Generates docs/reference/metrics.md.

import { type SeriesShape, seriesTable } from '../../daemon/telemetry/series.ts';
import { code, page, table } from './markdown.ts';

function section(title: string, wanted: SeriesShape['type']): string[] {
  const rows = Object.entries<SeriesShape>(seriesTable)
    .filter(([, { type }]) => type === wanted)
    .map(([name, { labels, help }]) => [code(labels === undefined ? name : `${name}{${labels.join(',')}}`), help]);
  return [`## ${title}`, table(['series', 'meaning'], rows)];
}

export const metricsPage = (): string =>
  page('Metrics', '`daemon/telemetry/series.ts`', [
    '`GET /metrics` serves these series to Prometheus, beside `process_*` and `nodejs_*`.\nLabels stand in braces.',
    ...section('Gauges', 'gauge'),
    ...section('Counters', 'counter'),
    ...section('Histograms', 'histogram'),
  ]);
