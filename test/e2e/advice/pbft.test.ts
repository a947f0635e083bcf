// An operator follows the printed advice under PBFT.
// support/advice/operator.ts explains how. A case that no protocol affects is in only one file of this folder.
// Suite: wide, split.

import t from 'tap';
import * as days from '../../support/advice/cases.ts';
import { lacksNamespaces, OBSERVER } from '../../support/advice/site.ts';

t.setTimeout(0);

const member = 'node-3';
const cases = new days.Cases(t, 'pbft', [member, OBSERVER]);
cases.addCommonCases();

for (const folder of ['.', 'data/log', 'data/app'])
  cases.add(`${folder} is on a read-only volume`, days.readOnlyMount(member, folder), lacksNamespaces);
cases.add('[DMG-9] a disk is rolled back', days.rolledBackDisk(member));
for (const node of [member, OBSERVER]) cases.add(`${node}: the log is of another history`, days.forkedLog(node));
cases.addPrerequisite('the quorum is lost', days.lostQuorum(['node-0', 'node-1']));
cases.addForEachWay('the files of a recovery', (way) => days.harmedFiles(member, 'recovered', way));
for (const to of ['hex', 'no hex'] as const)
  cases.add(`the hash of a recovery has changed to ${to}`, days.changedRecoveryHash(member, to));
