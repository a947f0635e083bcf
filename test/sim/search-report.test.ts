// Which failures the search for attacks prints.

import t from 'tap';
import { kindOf } from '../../lab/sim/cli/search.ts';

// Cast: the kind depends only on the failure.
const kindOfFailure = (message: string) => kindOf({ failure: { check: 'blocks-are-authorised', message } } as never);

t.test('two bugs that fail one check are both printed, and a repeat is not', async (t) => {
  const first = kindOfFailure('block 101 of epoch 4 holds a bundle above the limits');

  t.equal(kindOfFailure('block 7 of epoch 12 holds a bundle above the limits'), first);
  t.not(kindOfFailure('block 101 of epoch 4 holds a malformed change'), first);
  t.equal(kindOfFailure('node-6 reports the batch f926e70d'), kindOfFailure('node-2 reports the batch 03a1ffe0'));
});
