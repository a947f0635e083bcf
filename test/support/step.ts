// Names the steps of a test that tells one long story. Each step builds on the state that the steps before it have
// left, so the steps cannot be tests of their own:
// after one failure, the later ones would only wait for their timeouts.

import type { Test } from 'tap';

/** Marks the beginning of a step. The title goes into the test's output, so a failure shows the step that it is in. */
export function step(t: Pick<Test, 'comment'>, title: string): void {
  t.comment(`step: ${title}`);
}
