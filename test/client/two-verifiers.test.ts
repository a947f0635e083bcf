// Compares the SDK's verifier with the example in Python, on generated proofs and on changes of each of their parts.
// Both must refuse a file, or report the same facts. And no file with a changed or added field may pass.
// Suite: long, background.

import { readFileSync } from 'node:fs';
import fc from 'fast-check';
import t, { type Test } from 'tap';
import { hexToBytes } from '../../client/json.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { verifyProof } from '../../client/proofs/index.ts';
import { toHex } from '../../crypto/bytes.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { History, type ProofVectors, user } from '../references/proof-vectors.ts';
import { rekey, sha256, start } from '../support/core/epoch-world.ts';
import { withExample, withoutPython } from '../support/hosts/python.ts';

t.setTimeout(0);

interface Sample {
  readonly name: string;
  readonly file: unknown;
  /** Undefined if the verifiers only have to agree. */
  readonly isValid?: boolean | undefined;
}

const SCRIPT = `
import copy
history, files = json.load(sys.stdin.buffer)
known = Chain(history['genesis'].encode(), [unhex(each) for each in history['recoveries']])
known.add_epochs(history)
def run(file):
    try: return copy.deepcopy(known).verify(unhex(file))
    except NotProved: return None
print(json.dumps([run(file) for file in files]))`;

async function compare(t: Test, history: ProofVectors['histories'][string], samples: readonly Sample[]) {
  const files = samples.map(({ file }) => Buffer.from(file instanceof Uint8Array ? file : JSON.stringify(file)));
  const theirs = withExample(SCRIPT, JSON.stringify([history, files.map((file) => file.toString('hex'))]));
  const known = { epochs: history.epochs.map(hexToBytes), recoveries: history.recoveries.map(hexToBytes) };
  const wrong: string[] = [];
  for (const [at, { name, isValid }] of samples.entries()) {
    const ours = await verifyProof(files[at]!, Buffer.from(history.genesis), known).catch((error) =>
      error.code === 'proof-invalid' ? null : Promise.reject(error),
    );
    const inSdk = ours !== null;
    const inPython = theirs[at] !== null;
    if (inSdk !== inPython || inSdk !== (isValid ?? inSdk)) wrong.push(`${name}: SDK ${inSdk}, Python ${inPython}`);
    else if (inSdk) t.hasStrict(ours, theirs[at], name);
  }
  t.strictSame(wrong, [], `${samples.length} files`);
}

function otherValues(value: unknown): unknown[] {
  if (typeof value === 'number') return [value + 1, value - 4, `${value}`, value === 1];
  if (typeof value !== 'string') return [null, '', Array.isArray(value) ? {} : []];
  const changedAt = (at: number) => value.slice(0, at) + (value[at] === '0' ? '1' : '0') + value.slice(at + 1);
  return [changedAt(value.length >> 1), changedAt(value.length - 1), value.toUpperCase(), `${value}00`, null];
}

/** Yields the value with one change, at any depth. A file may stay valid if it only has fewer or repeated parts. */
function* mutants(value: unknown, name: string): Generator<Sample> {
  for (const [at, file] of otherValues(value).entries())
    if (file !== value) yield { name: `${name} changed ${at}`, file, isValid: false };
  if (typeof value !== 'object' || value === null) return;
  const entries = Object.entries(value);
  const rebuilt = (parts: typeof entries) =>
    Array.isArray(value) ? parts.map(([, part]) => part) : Object.fromEntries(parts);
  yield { name: `${name} reversed`, file: rebuilt(entries.toReversed()) };
  yield { name: `${name} extended`, file: rebuilt([...entries, ['paid', true]]), isValid: false };
  if (Array.isArray(value)) yield { name: `${name} repeated`, file: [...value, ...value.slice(-1)] };
  for (const [at, [key, part]] of entries.entries()) {
    yield { name: `${name} without ${key}`, file: rebuilt(entries.toSpliced(at, 1)) };
    // The middle of a list adds time, and no new case.
    if (Array.isArray(value) && at > 0 && at < entries.length - 1) continue;
    for (const each of mutants(part, `${name}.${key}`))
      yield { ...each, file: rebuilt(entries.with(at, [key, each.file])) };
  }
}

const knowing = ({ world, epochs, recoveries }: History) => ({
  genesis: Buffer.from(world.document).toString(),
  epochs,
  recoveries,
});
const options = { skip: withoutPython };

t.test('[PRF-1] neither verifier overlooks a field, in any kind of proof', options, async (t) => {
  const { histories, cases }: ProofVectors = JSON.parse(
    readFileSync(projectPath('docs/reference/proof-vectors.json'), 'utf8'),
  );
  const chosen = [
    'a receipt with a later certificate',
    'a renewed receipt',
    "a receipt of a recovery's prepared base",
    'a receipt with one signature, after an upgrade',
    'a block',
    'a submission',
    'a value with its own epoch proof',
    'a value with a statement to spare',
    'several outcomes',
    'a list that shows its entries',
    'applied in another encoding',
    'a fate: never',
    'only the application hash',
  ].map((name) => cases.find((each) => each.name === name)!);
  for (const history of new Set(chosen.map((each) => each.history))) {
    const samples = chosen.flatMap((each) => (each.history === history ? [...mutants(each.proof, each.name)] : []));
    await compare(t, histories[history]!, samples);
  }
});

t.test('[PRF-2] both verifiers check an epoch proof, also that of a known epoch', options, async (t) => {
  const history = new History().change(rekey('d', 'd2'), 'd2');
  const file = encodeEpochsFile(history.world.genesis.chainId, history.world.links);
  const value = await history.value();
  const samples: Sample[] = [{ name: 'epochs', file, isValid: true }];
  for (let at = 0; at < file.length; at += 17)
    samples.push({ name: `byte ${at}`, file: file.with(at, file[at]! ^ 1), isValid: false });
  for (const each of mutants(history.epochs, 'epochs'))
    samples.push({ ...each, file: { ...value, epochs: each.file } });
  await compare(t, knowing(history), samples);
});

t.test('[PRF-1] no other spelling of the JSON hides a claim', options, async (t) => {
  const history = new History();
  const body = { key: 'z', text: '\ufffd' };
  history.decide(user.sign(history.world.genesis.chainId, body, { id: '5', expires: start + 60_000 }));
  const page = await history.answer('synod/list', Buffer.from('{"from":"z"}'), { height: 4 });
  // In Latin-1, each character is one byte of the file.
  const text = Buffer.from(JSON.stringify({ entries: [['z', body.text]], ...page })).toString('latin1');
  const edits: [string | RegExp, string, boolean][] = [
    ['{', '\xef\xbb\xbf {', true],
    ['"height":4', '"h\\u0065ight":0.4e1', true],
    ['\xef\xbf\xbd', '\xa3', false],
    ['{', '{"h\\u0065ight":5,', false],
    ['{', '{"Height":5,', false],
    ['{', '{"__proto__":{"paid":true},', false],
    ['[{', '[{"__proto__":"paid",', false],
    ['[{', '[{"constructor":"paid",', false],
    ['[{', '[{"time":1,', false],
    ['"height":4', '"height":4.0000000000000000001', false],
    [/$/, '{"paid":true}', false],
  ];
  const samples = edits.map(([from, to, isValid]) => ({
    name: to,
    file: Buffer.from(text.replace(from, to), 'latin1'),
    isValid,
  }));
  await compare(t, knowing(history), samples);
});

/** Values that the two languages write or sort differently. */
const AWKWARD = { 10: 1e-7, 9: 0.00001, '-1': -1.5, 4294967295: 2 ** 53 - 1, '\uffff': '\x7f\n\0', '😀': [true, 1] };
const texts = fc.string({ unit: 'binary', maxLength: 8 });
const values = fc.dictionary(
  fc.oneof(texts, fc.nat().map(String)),
  fc.oneof(texts, fc.double({ min: -1e9, max: 1e9, noNaN: true })),
);

for (const [seed, protocol] of (['pbft', 'raft'] as const).entries())
  t.test(`[FATE-8] both verifiers give generated payments one and the same fate: ${protocol}`, options, async (t) => {
    const history = new History(protocol);
    const drawn = fc.sample(fc.record({ key: texts, text: values }), { seed, numRuns: 4 });
    const bodies = [{ key: 'awkward', text: AWKWARD }, ...drawn];
    const sign = (at: number, rival: number) =>
      user.sign(
        history.world.genesis.chainId,
        { ...bodies[at], ...(rival > 0 && { rival }) },
        {
          id: `${5 + at}`,
          expires: start + 60_000,
        },
      );
    const ordered = bodies.map((_, at) => (at % 2 === 0 ? Buffer.from(toHex(sign(at, 0))) : sign(at, 0)));
    history.decide(...ordered, ...Array(16).fill('noise'));
    history.change(rekey('d', 'd2'), 'd2');
    const head = { height: 5, epoch: 1 };
    const valid: object[] = [history.block(4), history.block(5, 'base64')];
    const invalid: object[] = [];
    const fates = [{ status: 'applied' }, { status: 'conflict' }];
    for (const [at, { key }] of bodies.entries()) {
      for (const [rival, shown] of fates.entries()) {
        const file = await history.fate(sign(at, rival), 5 + at, shown, head);
        valid.push(file);
        invalid.push({ ...file, fate: { ...fates[1 - rival], bytes: file.fate.bytes } });
      }
      const outcome = await history.answer('synod/outcome', sha256(ordered[at]!), head);
      valid.push(
        { kind: 'submission', receipts: [history.receipt(4, at)], outcomes: [outcome] },
        await history.answer('state', Buffer.from(key), head),
        await history.answer('synod/list', Buffer.from(JSON.stringify({ from: key, limit: 1 + at })), head),
      );
    }
    const samples = [...valid, ...invalid].map((file, at) => ({
      name: `file ${at}`,
      file,
      isValid: at < valid.length,
    }));
    await compare(t, knowing(history), samples);
  });
