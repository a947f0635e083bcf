// [CHP-10] An operator follows the printed advice at an auxiliary of Cheap Paxos, which keeps no blocks.
// support/advice/operator.ts explains how.
// Suite: wide, split.

import t from 'tap';
import * as days from '../../support/advice/cases.ts';

t.setTimeout(0);

new days.Cases(t, 'cheap-paxos', ['node-2']).addCommonCases();
