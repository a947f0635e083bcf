// The classifier of system errors, in each form that an error can have, and the measurement of a volume.
// Suite: short, every Node.

import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { getSystemErrorMap, getSystemErrorName } from 'node:util';
import t, { type Test } from 'tap';
import { explainError } from '../../cli/shared/errors.ts';
import { classifySystemError } from '../../protocol/base/system-error.ts';
import { isVolumeFull } from '../../storage/errors.ts';
import { toOpenError, toReadError, toWriteError } from '../../storage/files.ts';
import { measureVolume, UNMEASURED_VOLUME } from '../../storage/volume.ts';

/** Returns the error with this number of Linux in the forms of Node's C++ code, of its JavaScript, and of an engine. */
function formsOf(number: number, engineWords: string): Error[] {
  const errno = -number;
  const name = getSystemErrorName(errno);
  const known = getSystemErrorMap().get(errno);
  const nodeError = (code: string, words: string) =>
    Object.assign(new Error(`${code}: ${words}, write`), { code, errno, syscall: 'write' });
  return [
    nodeError(name, known?.[1] ?? name),
    nodeError(...(known ?? ['UNKNOWN', 'unknown error'])),
    new Error(`IO error: /srv/node 1/data/log/000003.log: ${engineWords}`),
  ];
}

const skip = process.platform !== 'linux' && 'the numbers are those of Linux';
const full = [...formsOf(28, 'No space left on device'), ...formsOf(122, 'Disk quota exceeded')];
const unreadable = [
  ...formsOf(5, 'Input/output error'),
  ...formsOf(117, 'Structure needs cleaning'),
  ...formsOf(74, 'Bad message'),
];

t.test('a full quota is a full disk, in every form', { skip }, async (t) => {
  for (const error of full) {
    const opened = [toOpenError('/data', error, false), toOpenError('/data', error, true)];
    t.match(opened, [{ code: 'storage-not-writable' }, { code: 'storage-not-writable' }], error.message);
    for (const each of [...opened, toWriteError(error)]) {
      t.ok(isVolumeFull(each));
      t.match(explainError(each).text, /(space left|quota exceeded).*\n {2}The volume is full/);
    }
    if ('syscall' in error) t.match(explainError(error).text, /^synod: (ENOSPC|EDQUOT): .*\n {2}Free some space/);
  }
});

t.test('an unreadable sector is damage, but a failed write is not', { skip }, async (t) => {
  for (const error of unreadable) {
    t.equal(classifySystemError(error), 'unreadable', error.message);
    t.equal(toOpenError('/data', error, false).code, 'storage-damaged');
    t.equal(toOpenError('/data', error, true).code, 'storage-open-failed', 'no other process has the lock');
    t.equal(toReadError(error).code, 'storage-damaged');
    t.match(explainError(toWriteError(error)).text, /\[storage-write-failed\]\n {2}Check the disk\. If it fails/);
  }

  const codeAfter = (action: string) => toWriteError(new Error(`IO error: ${action}: /d/7.sst: Bad message`)).code;
  t.equal(codeAfter('While pread offset 0 len 53'), 'storage-damaged', 'a compaction has met the sector');
  t.equal(codeAfter('While appending to file'), 'storage-write-failed');
  t.equal(codeAfter('While fdatasync'), 'storage-write-failed');
});

t.test('a text is classified by its cause, and not by the names of its folders', async (t) => {
  const texts = {
    'Unknown system error -122: Unknown system error -122, write': 'full',
    'IO error: /d/000003.log: Quota exceeded': 'full',
    'IO error: /d/000003.log: I/O error': 'unreadable',
    "EACCES: permission denied, open '/srv/EIO/bad message/key'": 'denied',
    'IO error: /srv/permission denied/LOG: Read-only file system': 'read-only',
    'IO error: /srv/ENOSPC/quota exceeded/LOG: Too many open files': undefined,
    'IO error: lock /d/LOCK: Resource temporarily unavailable': undefined,
    EROFS: 'read-only',
  };
  for (const [text, kind] of Object.entries(texts)) t.equal(classifySystemError(text), kind, text);

  const error = new Error('IO error: /srv/corruption-checksum/000003.log: Too many open files');
  t.equal(toOpenError('/srv', error, false).code, 'storage-open-failed');
  t.equal(toWriteError(error).code, 'storage-write-failed');
});

t.test("Node's own errors are classified, also as the cause of another error", async (t) => {
  const error = await fs.readFile(tmpdir()).catch((thrown: unknown) => thrown);
  t.equal(classifySystemError(error), 'wrong-type');
  t.equal(classifySystemError(new Error('bad message', { cause: error })), 'wrong-type');
  t.equal(classifySystemError(null), undefined);
});

/** Measures a volume whose file system gives this answer. */
async function measureAnswer(t: Test, statfs: () => Promise<object>) {
  const { restore } = t.capture(fs, 'statfs', statfs);
  syncBuiltinESMExports();
  return measureVolume(tmpdir()).finally(() => {
    restore();
    syncBuiltinESMExports();
  });
}

t.test('a volume is counted in fragments, if Node gives their size', async (t) => {
  const measure = (sizes: object) => measureAnswer(t, async () => ({ blocks: 100, bavail: 10, ...sizes }));
  t.strictSame(await measure({ bsize: 1 << 20, frsize: 4096 }), { total: 409_600, free: 40_960 }, 'virtiofs');
  t.strictSame(await measure({ bsize: 4096 }), { total: 409_600, free: 40_960 });
  t.equal(await measure({ bsize: 512, blocks: 0, bavail: 0 }), UNMEASURED_VOLUME, 'FUSE without a size');

  const unsupported = Object.assign(new Error('statfs'), { code: 'ENOSYS' });
  t.equal(await measureAnswer(t, () => Promise.reject(unsupported)), UNMEASURED_VOLUME);
  await t.rejects(measureVolume(`${tmpdir()}/no/such/folder`), { code: 'ENOENT' });
});
