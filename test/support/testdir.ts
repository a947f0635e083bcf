// A test's own directory, which is removed only after the test's teardowns have stopped its processes.

import type { Test } from 'tap';

/**
 * tap runs teardowns and the removal in the order of their first use.
 * A removal that comes first fails if a replica still writes.
 */
export function testdir(t: Test, content?: Parameters<Test['testdir']>[0]): string {
  t.teardown(() => {});
  return t.testdir(content);
}
