// The table of `synod status` about the nodes' storage.

import { stripVTControlCharacters } from 'node:util';
import t from 'tap';
import { formatStorageTable } from '../../cli/diagnose/status.ts';

t.test('the table has the oldest block, a running migration, and the forecast', async (t) => {
  const lines = formatStorageTable([
    { name: 'pruned', height: 900, lowest: 900, sealingBacklog: 0, diskDaysToFull: null },
    { name: 'upgraded', height: 900, lowest: 1, sealingBacklog: 700, diskDaysToFull: 40 },
    { name: 'empty', height: 0, lowest: 1, diskDaysToFull: 0 },
    { name: 'older', height: 900, diskDaysToFull: 1 },
  ]);
  t.strictSame(
    lines.filter(Boolean).map((line) => stripVTControlCharacters(line).split(/ {2,}/)),
    [
      ['node', 'oldest block', 'disk full in'],
      ['pruned', '900', '-'],
      ['upgraded', '1 (migrating, 700 blocks left)', '40 days'],
      ['empty', 'none', '0 days'],
      ['older', '-', '1 day'],
    ],
  );
});
