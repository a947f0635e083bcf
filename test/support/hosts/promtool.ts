// Evaluates the alert rules and the board's queries with promtool, on scraped metrics.

import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** The options of a test that needs promtool. */
export const needsPromtool = spawnSync('promtool', ['--version']).error
  ? { skip: "promtool is not on PATH: it is in Debian's package prometheus" }
  : {};

/** The text of each target's scrape. Empty if the scrape failed. */
export type Scrapes = readonly string[];

export interface Expectation {
  readonly minute: number;
  readonly query: string;
  /** The labels of all results, such as `{peer="east"}`. Each value must be 1. */
  readonly labels: readonly string[];
}

/**
 * Plays `before` until minute 2, and repeats `after` from then on. Returns promtool's complaints, or an empty string.
 * A value in `after` may change: `0+5x70` rises by 5 each minute, and `1,0` alternates.
 */
export function evaluate(
  directory: string,
  rules: string,
  [before, after]: readonly [Scrapes, Scrapes],
  expected: readonly Expectation[],
): string {
  const first = seriesOf(before);
  const then = seriesOf(after);
  const minutes = Math.max(...expected.map(({ minute }) => minute));
  const input = [...new Set([...first.keys(), ...then.keys()])].map((series) => ({
    series,
    values:
      `${first.get(series) ?? '_'} `.repeat(3) +
      `${then.get(series)?.replaceAll(',', ' ') ?? 'stale'} `.repeat(minutes).trim(),
  }));
  return evaluateSeries(directory, rules, input, expected);
}

/** `values` has one sample a minute, in promtool's notation. */
export interface InputSeries {
  readonly series: string;
  readonly values: string;
}

/** Returns promtool's complaints, or an empty string. */
export function evaluateSeries(
  directory: string,
  rules: string,
  input: readonly InputSeries[],
  expected: readonly Expectation[],
): string {
  const test = {
    interval: '1m',
    input_series: input,
    promql_expr_test: expected.map(({ minute, query, labels }) => ({
      expr: query,
      eval_time: `${minute}m`,
      exp_samples: labels.map((each) => ({ labels: each, value: 1 })),
    })),
  };
  const file = join(directory, 'promtool.json');
  writeFileSync(file, JSON.stringify({ rule_files: [rules], tests: [test] }));
  const { status, stdout, stderr } = spawnSync('promtool', ['test', 'rules', file], { encoding: 'utf8' });
  return status === 0 ? '' : `exit code ${status}: ${stdout}${stderr}`;
}

function seriesOf(scrapes: Scrapes): Map<string, string> {
  const series = new Map<string, string>();
  for (const [index, text] of scrapes.entries()) {
    const lines = `up ${Number(text !== '')}\n${text}`.matchAll(/^(up|synod_\w+|process_\w+)(?:\{(.*)\})? \+?(\S+)$/gm);
    for (const [, name, labels = '', value] of lines)
      series.set(`${name}{job="synod",instance="host-${index}",${labels}}`, value!);
  }
  return series;
}
