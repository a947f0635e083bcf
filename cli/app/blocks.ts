// Generates the blocks of `synod app check` (app.ts) from a seed.
//
// On a real chain any client can submit any bytes, and the application must refuse them without throwing. So about half
// of the transactions are the module's own `samples`. The others are repeats, mutations, garbage, and correctly signed
// transactions with one odd field. The time between blocks ranges from none to days. All choices come from the seed, so
// a failure can be repeated.

import { readSigned } from '../../client/ledger/user-transaction.ts';
import { type Bytes, concat } from '../../crypto/bytes.ts';
import { InexactJson } from '../../crypto/exact-json.ts';
import { native } from '../../crypto/native.ts';
import type { OrderedBlock, SampleContext } from '../../hosting/contract/application.ts';
import { LIFETIME_MS, UserKey } from '../../keys/user-key.ts';
import { type BlockVersion, DEFAULT_APP_VERSION } from '../../protocol/chain/app.ts';

export type RandomBelow = (below: number) => number;

/** `samples` has the indexes of the samples in a generated block. A recorded block lacks it. */
export type CheckedBlock = OrderedBlock & { readonly samples?: readonly number[] };

export function seededRandom(seed: string): RandomBelow {
  let count = 0;
  return (below) => Buffer.from(native.sha256(Buffer.from(`${seed}/${count++}`))).readUIntBE(0, 6) % below;
}

/** The time of the block that is being generated. */
type Clock = { time: number };

/** Returns the argument of a module's `samples`. The ids are counted, so that a seed repeats the same bytes. */
export function createSampleContext(chainId: Bytes, random: RandomBelow, clock: Clock): SampleContext {
  let count = 0;
  const sign: SampleContext['sign'] = (user, body) =>
    user.sign(chainId, body, { id: `sample-${count++}`, expires: clock.time + LIFETIME_MS.max });
  return { chainId, random, sign };
}

/** The most transactions in one generated block. */
const TRANSACTIONS_MAX = 11;
/** This many earlier transactions are kept, to be repeated or mutated. */
const SEEN_MAX = 256;
const ODD_VALUES = [null, {}, [], '', -1, 0.5, Number.POSITIVE_INFINITY, true, '__proto__', '\ud800', '\0'];

/** Yields the recorded blocks unchanged, then `count` generated ones. */
export async function* generateTestBlocks(source: {
  readonly recorded: AsyncIterable<OrderedBlock> | Iterable<OrderedBlock>;
  /** For the generated blocks. */
  readonly next: BlockVersion & { readonly settings?: string };
  readonly samples: Iterator<Bytes> | AsyncIterator<Bytes> | undefined;
  readonly chainId: Bytes;
  readonly clock: Clock;
  readonly count: number;
  readonly random: RandomBelow;
}): AsyncGenerator<CheckedBlock> {
  const { recorded, samples, count, random, clock } = source;
  const seen: Bytes[] = [];
  const rememberTransaction = (transaction: Bytes) => {
    seen[seen.length < SEEN_MAX ? seen.length : random(SEEN_MAX)] = transaction;
    return transaction;
  };

  const nextTransaction = async (onSample: () => void): Promise<Bytes> => {
    const sample = random(2) === 0 ? await samples?.next() : undefined;
    if (sample !== undefined && !sample.done) {
      onSample();
      return rememberTransaction(sample.value);
    }

    if (seen.length === 0 || random(3) === 0) return randomGarbage(random);
    const earlier = seen[random(seen.length)]!;
    if (random(3) === 0) return earlier;
    return (
      (random(2) === 0 && signMutatedBody(earlier, createSampleContext(source.chainId, random, clock))) ||
      mutateBytes(earlier, random)
    );
  };

  let height = 0;
  let settings: string = DEFAULT_APP_VERSION.settings;
  // A repeat of a skipped transaction must stay skipped.
  let skipped: OrderedBlock['skipped'];
  for await (const block of recorded) {
    ({ height, time: clock.time, settings, skipped } = block);
    block.transactions.forEach(rememberTransaction);
    yield block;
  }

  for (let i = 0; i < count; i++) {
    const { time } = clock;
    const transactions: Bytes[] = [];
    const positions: number[] = [];
    for (let left = random(TRANSACTIONS_MAX + 1); left > 0; left--)
      transactions.push(await nextTransaction(() => positions.push(transactions.length)));

    // Up to eleven days, with each order of magnitude equally likely.
    clock.time += random(10 ** random(10));
    // Three clients, so that a repeated transaction has the same submitter.
    const submitters = transactions.map(([first = 0]) => new Uint8Array(32).fill(first % 3));
    yield {
      height: ++height,
      hash: randomBytes(32, random),
      time,
      settings,
      ...source.next,
      ...(skipped && { skipped }),
      transactions,
      submitters,
      samples: positions,
    };
  }
}

const randomBytes = (length: number, random: RandomBelow): Bytes => Uint8Array.from({ length }, () => random(256));
const randomOddValue = (random: RandomBelow): unknown => ODD_VALUES[random(ODD_VALUES.length)];

function randomOddJson(random: RandomBelow): string {
  const value = randomOddValue(random);
  return value === Number.POSITIVE_INFINITY ? '1e999' : JSON.stringify(value);
}

const randomGarbage = (random: RandomBelow): Bytes =>
  random(2) === 0 ? Buffer.from(randomOddJson(random)) : randomBytes(1 + random(200), random);

/**
 * A mutation breaks a signature. So a stranger signs the body with one field odd or missing.
 * Null if the transaction has no signed body.
 */
function signMutatedBody(transaction: Bytes, { chainId, random, sign }: SampleContext): Bytes | null {
  const signed = readSigned(transaction, chainId);
  // A recorded body may be too deep to write again.
  if ('refused' in signed || transaction.length > 2_000) return null;

  const names = Object.keys(signed.body);
  const odd = { [names[random(names.length)] ?? '']: random(6) === 0 ? undefined : randomOddValue(random) };
  try {
    return sign(new UserKey(randomBytes(32, random)), { ...signed.body, ...odd });
  } catch (error) {
    // No ledger would get this body (EXACT-1).
    if (error instanceof InexactJson) return null;
    throw error;
  }
}

function mutateBytes(bytes: Bytes, random: RandomBelow): Bytes {
  const at = random(bytes.length);
  switch (random(4)) {
    case 0:
      return bytes.subarray(0, at + 1);
    case 1:
      return concat(bytes, randomGarbage(random));
    case 2:
      return bytes.map((byte, index) => (index === at ? byte ^ (1 << random(8)) : byte));
    default: {
      // Replaces values of JSON fields, and keeps the syntax.
      const text = Buffer.from(bytes).toString('latin1');
      return Buffer.from(
        text.replace(/(?<=":)("[^"]*"|\d+)/g, (value) => (random(2) ? value : randomOddJson(random))),
        'latin1',
      );
    }
  }
}
