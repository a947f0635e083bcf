// Lists, durations and plurals for the sentences of a diagnosis. This file imports nothing, so the console can use it
// without loading the diagnosis.

/** At most this many names are listed. */
export const NAMES_MAX = 12;

export function joinNames(all: readonly string[], last = 'and'): string {
  const names = all.slice(0, NAMES_MAX);
  if (all.length > NAMES_MAX) names.push(`${all.length - NAMES_MAX} more`);
  const end = names.pop() ?? 'nobody';
  return names.length === 0 ? end : `${names.join(', ')} ${last} ${end}`;
}

/** Formats a duration, rounded for people. */
export function formatDuration(ms: number): string {
  if (ms < 1_000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 120_000) return `${(ms / 1_000).toFixed(1)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  if (ms < 172_800_000) return `${Math.round(ms / 3_600_000)} h`;
  return `${Math.round(ms / 86_400_000)} days`;
}

export const pluralize = (count: number, thing: string): string => `${count} ${thing}${count === 1 ? '' : 's'}`;
