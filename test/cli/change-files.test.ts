// Operators sign what they read: the text of a change file is that of its payload, and the plan shows all of it.
// Suite: long.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { describePlan, planEpochChange } from '../../cli/reconfigure/epoch-plan.ts';
import { readControlFile, toWireOrder } from '../../cli/shared/control-file.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import { HEADER_BYTES } from '../../protocol/chain/block.ts';
import { type Change, encodeControlBody } from '../../protocol/verify/verify.ts';
import { EpochWorld } from '../support/core/epoch-world.ts';
import { EpochNet, GENESIS } from '../support/hosts/epoch-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const key = new Uint8Array(32).fill(0xab);
const KEY = 'ab'.repeat(32);
const HASH = 'cd'.repeat(32);
const app = { name: 'bank', version: 2, code: HASH, settings: '{}' };
const from = asHeight(7);

/** The lines that release 0.4.0 and all later ones have written. Never edit one, or their files are refused. */
const storedLines: readonly (readonly [Change, string | RegExp])[] = [
  [
    { change: 'add-member', name: 'e', publicKey: key, operatorKey: key, address: 'ws://e:1' },
    `add member e, key ${KEY}, operator ${KEY}, ws://e:1`,
  ],
  [
    { change: 'add-member', name: 'e', publicKey: key, operatorKey: null, address: null },
    `add member e, key ${KEY}, no operator, no address`,
  ],
  [{ change: 'remove-member', name: 'a' }, 'remove member a'],
  [{ change: 'replace-replica-key', name: 'a', publicKey: key }, `member a: new replica key ${KEY}`],
  [{ change: 'replace-operator-key', name: 'a', operatorKey: key }, `member a: new operator key ${KEY}`],
  [{ change: 'replace-operator-key', name: 'a', operatorKey: null }, 'member a: no operator'],
  [{ change: 'change-address', name: 'a', address: 'ws://a:1' }, 'member a: address ws://a:1'],
  [{ change: 'change-address', name: 'a', address: null }, 'member a: no address'],
  [{ change: 'suspend-member', name: 'a' }, 'member a: its application may no longer submit; it still votes and reads'],
  [{ change: 'resume-member', name: 'a' }, 'member a: its application may submit again'],
  [{ change: 'set-rules', rules: 6, statements: [], behind: [] }, 'rules 6'],
  [{ change: 'set-rules', rules: 6, statements: [], behind: ['a', 'b'] }, 'rules 6, leaving behind a, b'],
  [{ change: 'set-issuers', issuers: [] }, 'no issuers: anybody may write, and all grants end'],
  [
    { change: 'set-issuers', issuers: [key, key] },
    `issuers ${KEY}, ${KEY}: only their clients may write, and all other grants end`,
  ],
  [
    { change: 'set-app', app, from: null },
    `application bank, version 2, from the next block; code ${HASH}, settings {}`,
  ],
  [
    { change: 'set-app', app, from },
    `application bank, version 2, as a patch, from block 7; code ${HASH}, settings {}`,
  ],
  [
    { change: 'skip-transaction', transaction: HASH, from, isUndo: false },
    `skip transaction ${HASH}, as a patch, from block 7`,
  ],
  [
    { change: 'skip-transaction', transaction: HASH, from, isUndo: true },
    `undo the skip of transaction ${HASH}, as a patch, from block 7`,
  ],
  [{ change: 'set-parameter', parameter: 'window', value: 6 }, 'parameter window = 6'],
  [{ change: 'set-policy', policy: { signatures: 'quorum' } }, 'policy: a quorum of the operators'],
  [{ change: 'set-policy', policy: { signatures: 3 } }, 'policy: 3 of the operators'],
  [{ change: 'set-protocol', protocol: 'raft' }, 'protocol raft'],
  [
    { change: 'recover', header: new Uint8Array(HEADER_BYTES), handoverHash: asHash(key), certificate: key },
    /^recovery: the epoch ends at block (\d+|none), [0-9a-f]{64}$/,
  ],
];

t.test('the text of each kind of change is a stored format', async (t) => {
  for (const [change, line] of storedLines)
    if (typeof line === 'string') t.equal(describeChange(change), line);
    else t.match(describeChange(change), line);
});

t.test('a plan shows the chain, the last valid height and the hash of the payload', async (t) => {
  const { epoch } = new EpochWorld();
  const changes = [{ change: 'set-parameter', parameter: 'window', value: 6 }] as const;
  const payload = encodeControlBody({ ...epoch, epochHash: epoch.hash, validUntil: asHeight(1234), changes });
  const control = toWireOrder({ payload, signatures: [], joins: [] });
  t.strictSame(describePlan(planEpochChange(epoch, control, asHeight(1), null)).slice(0, 4), [
    'ends epoch 0:',
    '  parameter window = 6',
    `chain  ${Buffer.from(epoch.chainId).toString('hex')}`,
    `hash   ${Buffer.from(control.digest).toString('hex')}, valid up to block 1234`,
  ]);
});

t.test('the commands read and write change files and grant files', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const { ok, synod } = net;
  const read = (name: string) => readFileSync(join(net.dir, name), 'utf8');
  const write = (name: string, content: string | Buffer) => writeFileSync(join(net.dir, name), content);
  await net.generateKey('issuer.key');
  await net.generateKey('new.key');
  await net.init({ issuer: 'issuer.key' });
  const operator = ['--key', 'net/operators/node-0.key'];

  const draft = ['change', 'member', 'rotate', 'node-0', '--key', 'new.key', ...GENESIS, '--out'];
  t.match((await ok(...draft, 'my $change')).stdout, "next: synod change sign 'my $change' --key");
  const text = read('my $change');

  const lie = JSON.stringify({ ...JSON.parse(text), changes: ['parameter viewTimeoutMs = 2000'] });
  write('lie.json', lie);
  for (const args of [
    ['change', 'show', 'lie.json', ...GENESIS],
    ['change', 'sign', 'lie.json', ...operator, ...GENESIS],
    ['change', 'combine', 'my $change', 'lie.json', '--out', 'both.json'],
    ['change', 'member', 'promote', 'lie.json', '--key', 'new.key', '--at', '0'],
    ['change', 'submit', 'lie.json', ...GENESIS],
    ['recover', 'accept', 'lie.json', ...GENESIS],
  ])
    t.match(
      await synod(...args),
      { code: 2, stderr: /\[control-file-malformed\]\n.*\n +member node-0: new replica key/ },
      args.slice(0, 2).join(' '),
    );
  t.equal(read('lie.json'), lie);

  const capitals = text.replace(/[0-9a-f]{64,}/g, (hex) => hex.toUpperCase()).replaceAll('\n', '\r\n');
  write('saved.json', Buffer.from(`\uFEFF${capitals}`, 'utf16le'));
  t.same(readControlFile(join(net.dir, 'saved.json')), readControlFile(join(net.dir, 'my $change')));

  const signTo = (out: string, ...more: string[]) =>
    synod('change', 'sign', 'saved.json', ...operator, ...GENESIS, '--out', out, ...more);
  t.match(await signTo('my $change'), { code: 2, stderr: /^synod: .*\[output-exists\]/ }, 'before the plan is shown');
  t.match(await signTo('new.key', '--overwrite'), { code: 2, stderr: /is not a change file/ });
  const signed = await signTo('my $change', '--overwrite');
  t.match(signed, { code: 0, stdout: /^signed for node-0/, stderr: /^next.*member promote 'my \$change' --key/m });
  t.notMatch(signed.stderr, 'refused', 'a missing signature is no refusal');

  const sound = JSON.parse(read('my $change'));
  write(
    'damaged.json',
    JSON.stringify({ ...sound, signatures: [{ ...sound.signatures[0], signature: '0'.repeat(128) }] }),
  );
  const damaged = { code: 3, stderr: /damaged.json has a signature .*\[control-signature\]/ };
  t.match(await synod('change', 'combine', 'my $change', 'damaged.json', '--out', 'both.json'), damaged);
  t.match(await synod('change', 'sign', 'damaged.json', '--key', 'net/operators/node-1.key', ...GENESIS), damaged);
  await ok('change', 'sign', 'damaged.json', ...operator, ...GENESIS);
  t.equal(read('damaged.json'), read('my $change'), 'its own operator repairs it');

  const grant = ['grant', 'add', 'new.key', '--key', 'issuer.key', ...GENESIS, '--out'];
  t.match(await synod(...grant, 'my $change', '--overwrite'), { code: 2, stderr: /is not a grant file/ });
  await ok(...grant, 'grant.json');
  write('noted.json', JSON.stringify({ ...JSON.parse(read('grant.json')), note: 'revokes the key' }));
  t.match(await synod('grant', 'submit', 'noted.json', ...GENESIS), { code: 2, stderr: /Unrecognized key: "note"/ });
});
