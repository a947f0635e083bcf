// Reads the steps of the workflow that publishes a release, so that tests can run those that build.

import { readFileSync } from 'node:fs';
import { parse } from 'yaml';
import { projectPath } from '../../daemon/process/project-files.ts';

interface Workflow {
  readonly jobs: Record<string, { readonly steps: readonly { readonly id?: string; readonly run: string }[] }>;
}

/** Returns the script of a step, for `bash -e`. */
export function releaseStep(id: 'archive' | 'checksums' | 'image'): string {
  const { jobs }: Workflow = parse(readFileSync(projectPath('.github/workflows/release.yml'), 'utf8'));
  return Object.values(jobs)
    .flatMap(({ steps }) => steps)
    .find((step) => step.id === id)!.run;
}
