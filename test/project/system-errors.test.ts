// One function measures a volume, and one classifies the errors of a file system. This test finds the code that would
// get round them. A comparison with ENOENT or EEXIST stays allowed, because each of those is a kind of its own.

import t from 'tap';
import { sources } from '../support/sources.ts';

const CLASSIFIER = 'protocol/base/system-error.ts';

const rules = [
  {
    title: 'a volume is measured with storage/volume.ts',
    pattern: /\b(statfs(Sync)?|bavail|bfree)\b/,
    planted: ['const { bavail, bsize } = await statfs(folder);'],
    allowed: { 'storage/volume.ts': 'it measures' },
  },
  {
    title: 'only the classifier has the codes of a file system',
    pattern:
      /\bE(NOSPC|DQUOT|IO|UCLEAN|BADMSG|ACCES|PERM|ROFS|BUSY|ISDIR|NOTDIR|LOOP|STALE|NOTSUP|OPNOTSUPP|NOSYS)\b|'ENOENT',\s*'E/,
    planted: ["if (error.code === 'ENOSPC') prune();", "['ENOENT', 'EMFILE'].includes(code)"],
    allowed: {
      [CLASSIFIER]: 'it classifies',
      'cli/shared/output.ts': 'a terminal that has closed reports EIO',
      'hosting/process/supervisor.ts': 'it explains the error of a socket',
    },
  },
  {
    title: 'only the classifier has their words and numbers',
    pattern:
      /no space left|quota exceeded|input\\?\/output error|permission denied|read-only file system|unknown system error|constants\.errno|\berror\.errno\b/i,
    planted: ['/no space left/i.test(reason)', 'error.errno === -117'],
    allowed: { [CLASSIFIER]: 'it classifies' },
  },
];

const files = sources.map(({ path, text }) => ({ path, code: text.replace(/^ *(\/\/|\/?\*).*$/gm, '') }));

for (const { title, pattern, planted, allowed } of rules)
  t.test(title, async (t) => {
    const matching = files.filter(({ code }) => pattern.test(code)).map(({ path }) => path);
    t.strictSame(matching.sort(), Object.keys(allowed).sort());
    for (const line of planted) t.match(line, pattern, 'a planted line is found');
  });
