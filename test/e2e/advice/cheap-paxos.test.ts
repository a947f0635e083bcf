// An operator follows the printed advice under Cheap Paxos: at a main and at an observer.
// support/advice/operator.ts explains how. A case that no protocol affects is in only one file of this folder.
// Suite: wide, split.

import t from 'tap';
import * as days from '../../support/advice/cases.ts';
import { OBSERVER } from '../../support/advice/site.ts';

t.setTimeout(0);

const cases = new days.Cases(t, 'cheap-paxos', ['node-1', OBSERVER]);
cases.addCommonCases();
cases.add('[SIGN-5] a main loses only its record of signed states', days.lostFile('node-1', 'data/app-certified.json'));
cases.add('both mains are lost', days.lostQuorum(['node-0', 'node-1']));
