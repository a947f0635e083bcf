// `synod verify` with several files: each gets the verdict that it gets alone, and shared work is done once.
// Suite: long.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { verifyProof } from '../../client/proofs/index.ts';
import { native } from '../../crypto/native.ts';
import { ReceiptMaker } from '../../daemon/gateway/receipt-maker.ts';
import { transactionReceipts } from '../../daemon/http/committed.ts';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { EpochWorld, replicaKey } from '../support/core/epoch-world.ts';
import { program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const save = (name: string, content: string | Uint8Array) => writeFileSync(join(cwd, name), content);
const verify = (...args: string[]) => synod(['verify', '--network', 'genesis.json', ...args], { cwd });

// One block with 20 transactions in epoch 1. The file `short` lacks the proof of that epoch.
const world = new EpochWorld().idle(1);
world.end({
  changes: [{ change: 'replace-replica-key', name: 'b', publicKey: replicaKey('b2').publicKey }],
  by: ['a', 'b', 'c'],
  joins: { b2: 0 },
});
world.decide(world.bundle(...Array.from({ length: 20 }, (_, index) => Buffer.from(`payment ${index}`))));
const epochs = new EpochChain({ genesis: world.genesis, crypto: native });
for (const link of world.links) epochs.add(link);
const delivered = new ReceiptMaker(native.sha256, { ...world.blocks.at(-1)!, links: [] }).receiptAt(0)!;
const receipts = transactionReceipts(delivered, { first: 0, count: 20 }, epochs);
const names = receipts.map((_, index) => `r${index}`);

const first = receipts[0]!;
const signatures = first.certificate.signatures.map((each, index, all) => ({
  ...each,
  signature: all.at(index - 1)!.signature,
}));
for (const [index, receipt] of receipts.entries()) save(`r${index}`, JSON.stringify(receipt));
save('forged', JSON.stringify({ ...first, certificate: { ...first.certificate, signatures } }));
save('short', JSON.stringify({ ...first, epochs: undefined }));
save('junk', new Uint8Array(1 << 20));
save('genesis.json', world.document);
save('epochs', encodeEpochsFile(world.genesis.chainId, world.links));

t.test('each file gets its own verdict, whatever came before it', async (t) => {
  const alone = JSON.parse((await verify('r1', '--json')).stdout);
  const { code, stdout, stderr } = await verify('r0', 'forged', 'missing', 'short', 'junk', '.', 'r1', '--json');
  const verdicts = stdout
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line));

  t.strictSame(
    verdicts.map(({ file, valid, code }) => [file, valid, code]),
    [
      ['r0', true, undefined],
      ['forged', false, 'certificate-signature'],
      ['missing', false, 'enoent'],
      ['short', false, 'certificate-epoch'],
      ['junk', false, 'proof-malformed'],
      ['.', false, 'file-unusable'],
      ['r1', true, undefined],
    ],
  );
  t.strictSame(verdicts.at(-1), { file: 'r1', ...alone });
  t.strictSame({ code, stderr }, { code: 3, stderr: '2 of 7 files are proved\n' });
});

t.test('in text, no name can pass for a verdict', async (t) => {
  const { code, stdout } = await verify('r0', 'gone\nproved: r9');
  t.equal(code, 1);
  t.match(stdout.match(/^\S.*/gm), { length: 2, 0: /^proved: r0$/, 1: /^not proved: gone.+proved: r9 \[enoent\]$/ });
  t.match(stdout, /^proved: r0\n {2}proved: this transaction .*\n {2}assumed: the keys of epoch 1/s);
});

t.test('the options for one file are refused', async (t) => {
  for (const option of ['--transaction', '--extract'])
    t.match(await verify('r0', 'r1', option, 'new'), { code: 2, stdout: /^$/, stderr: `${option} is for one file` });
});

t.test('the exit code counts the files after the reader has gone', async (t) => {
  const args = [process.execPath, program, 'verify', '--network', 'genesis.json', ...names, 'forged'];
  const run = await synod(['-c', 'set -o pipefail; "$@" | true', 'bash', ...args], { executable: 'bash', cwd });
  t.match(run, { code: 3, stderr: '20 of 21 files are proved' });
});

t.test('further receipts of one block cost no signature check, and refused files do not stay open', async (t) => {
  save(
    'count.mjs',
    `import { readdirSync } from 'node:fs';
    import { run } from '${moduleUrl('cli/program.ts')}';
    import { native } from '${moduleUrl('crypto/native.ts')}';
    const { verify } = native;
    let checks = 0;
    native.verify = (...args) => (checks++, verify(...args));
    for (const files of process.argv.slice(2)) {
      checks = 0;
      const exit = await run(['verify', '--network', 'genesis.json', '--epochs', 'epochs', ...files.split(' ')]);
      console.error(JSON.stringify({ exit, checks, open: readdirSync('/dev/fd').length }));
    }`,
  );
  const { stderr } = await synod(['r0', names.join(' '), `${'junk '.repeat(30)}r0`], { main: 'count.mjs', cwd });
  const [one, many, refused] = stderr.match(/^\{.*/gm)!.map((line) => JSON.parse(line));

  t.ok(one.checks > 0);
  t.has(many, { exit: 0, checks: one.checks });
  t.equal(refused.exit, 3);
  t.ok(refused.open < one.open + 10);
});

t.test('a verifier copies the verified epochs that it is given, and refuses those of another chain', async (t) => {
  const known = new EpochChain({ genesis: world.genesis, crypto: native });
  t.has(await verifyProof(JSON.stringify(first), world.document, { epochs: known }), { epoch: 1 });
  t.equal(known.last.epoch, 0);

  const otherDocument = Buffer.concat([world.document, Buffer.from('\n')]);
  await t.rejects(verifyProof(JSON.stringify(first), otherDocument, { epochs }), { code: 'option-invalid' });
});
