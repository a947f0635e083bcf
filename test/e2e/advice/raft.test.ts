// An operator follows the printed advice under Raft.
// support/advice/operator.ts explains how. A case that no protocol affects is in only one file of this folder.
// Suite: wide, split.

import t from 'tap';
import * as days from '../../support/advice/cases.ts';
import { lacksNamespaces, OBSERVER } from '../../support/advice/site.ts';
import { backends } from '../../support/backends.ts';
import { lacksMockDisk } from '../../support/chaos/mock-disk.ts';

t.setTimeout(0);

const member = 'node-2';
const cases = new days.Cases(t, 'raft', [member, OBSERVER]);
cases.addCommonCases();

cases.addForEachWay('the files of a restore', (way) => days.harmedAfterRestore(OBSERVER, way));
cases.add('an observer is on a read-only volume', days.readOnlyMount(OBSERVER, '.'), lacksNamespaces);
for (const names of [['config.json', 'genesis.json', 'replica.key', 'tokens/'], ['sign-state']])
  cases.add(`[DMG-8] damage while the node runs: ${names.join(' ')}`, days.damagedWhileRunning(member, names));
const noMockDisk = lacksMockDisk();
cases.add('[DMG-17] bad sectors in the group setup', days.unreadableFiles(member, 'setup'), noMockDisk);
// The last engine is the default one, which the later cases keep.
for (const backend of backends.toReversed())
  cases.add(
    `[DMG-17] bad sectors in the group log, ${backend}`,
    days.unreadableFiles(member, 'log', backend),
    noMockDisk,
  );
cases.add('a folder is moved', days.copiedFolder(member, { hasRunSince: false }));
cases.add('a backup meets a destroyed engine', days.backupWithoutEngine(member));
cases.add('[DMG-13] only the backups have a block', days.lostBlock('backup'));
cases.add('the quorum is lost', days.lostQuorum(['node-0', 'node-1']));
cases.add('[DMG-16] a key is lost with all its backups', days.lostKeyAndBackups(member));
cases.add('[DMG-13] no copy has a block', days.lostBlock('none'));
