// [DRV-15] Reads an untrusted Ethereum transaction, and makes every check of geth's that needs no state.
//
// geth makes these checks only when it reaches the transaction in a list, after it has executed all earlier ones. Then
// it refuses the whole list, and nobody pays for that work. So no transaction may reach geth without them.
// The checks follow core/state_transition.go of geth, and test/e2e/drivers/geth.test.ts fuzzes them against it.
//
// Every member must judge alike. The library's decoder recurses, so very deep input fails on some stacks and not on
// others. But no valid transaction is deep, so both cases end in a refusal.

import { type Input, type NestedUint8Array, RLP } from '@ethereumjs/rlp';
import { keccak_256 } from '@noble/hashes/sha3.js';
import { hex } from './geth.ts';

/** The limit of geth's pool. */
const BYTES_MAX = 128 << 10;
const CURVE_ORDER = 0xffff_ffff_ffff_ffff_ffff_ffff_ffff_fffe_baae_dce6_af48_a03b_bfd2_5e8c_d036_4141n;
const LEGACY = 0;
const SET_CODE = 4;
/** The first byte of what an authority signs (EIP-7702). */
const AUTHORIZATION = 5;

/** The fields before the signature, by type (EIP-2718). geth's builder would crash on a blob transaction. */
const layouts = new Map(
  Object.entries({
    [LEGACY]: 'nonce feeCap gas to value data',
    1: 'chainId nonce feeCap gas to value data accessList',
    2: 'chainId nonce tip feeCap gas to value data accessList',
    [SET_CODE]: 'chainId nonce tip feeCap gas to value data accessList authorizations',
  }).map(([type, names]) => [Number(type), names.split(' ')]),
);

type Item = Uint8Array | NestedUint8Array | undefined;

/** A hash with its signature, as the precompile ecrecover takes them: 256 hex digits. */
export type Recoverable = string;

export interface Transaction {
  /** In hex. */
  readonly raw: string;
  readonly bytes: number;
  readonly nonce: bigint;
  readonly tip: bigint;
  readonly feeCap: bigint;
  readonly gas: number;
  /** The most that the sender can pay, in wei. */
  readonly cost: bigint;
  readonly signature: Recoverable;
  /** The number of authorizations (EIP-7702). */
  readonly delegations: number;
  /** Returns the authorizations that can be valid on this chain. */
  authorizations(): { readonly nonce: bigint; readonly signature: Recoverable }[];
  /** Returns the least gas that the transaction must declare, or infinity if no amount would make it valid. */
  gasNeeded(sender: string, isAmsterdam: boolean): number;
}

function requireWellFormed(condition: unknown): asserts condition {
  if (!condition) throw new RangeError('the transaction is malformed');
}

function expectList(item: Item, length?: number): NestedUint8Array {
  requireWellFormed(Array.isArray(item) && item.length === (length ?? item.length));
  return item;
}

function expectBytes(item: Item, ...lengths: number[]): Uint8Array {
  requireWellFormed(item instanceof Uint8Array && (lengths.length === 0 || lengths.includes(item.length)));
  return item;
}

function expectNumber(item: Item, bytesMax = 32): bigint {
  const bytes = expectBytes(item);
  requireWellFormed(bytes.length <= bytesMax && bytes[0] !== 0);
  return bytes.length === 0 ? 0n : BigInt(hex(bytes));
}

/** Returns null for a signature that ecrecover would take, but that geth refuses (EIP-2). */
function encodeEcrecoverInput(prefix: readonly number[], fields: Input, parity: bigint, r: bigint, s: bigint) {
  if (parity > 1n || s > CURVE_ORDER / 2n) return null;
  const hash = keccak_256(Buffer.concat([Buffer.from(prefix), RLP.encode(fields)]));
  return hex(hash).slice(2) + [27n + parity, r, s].map((word) => word.toString(16).padStart(64, '0')).join('');
}

/** Returns null if the bytes are no transaction of this chain. Takes time in proportion to their length. */
export function readTransaction(bytes: Uint8Array, chainId: number): Transaction | null {
  try {
    // A copy, because the result must not keep a whole block of synod in memory.
    return decodeOrThrow(Buffer.from(bytes), BigInt(chainId));
  } catch {
    return null;
  }
}

function decodeOrThrow(bytes: Buffer, chainId: bigint): Transaction {
  const prefix = bytes[0]! >= 0xc0 ? [] : [bytes[0]!];
  const names = layouts.get(prefix[0] ?? LEGACY);
  requireWellFormed(names !== undefined && prefix[0] !== LEGACY && bytes.length <= BYTES_MAX);
  const items = expectList(RLP.decode(bytes.subarray(prefix.length)), names.length + 3);
  const field = Object.fromEntries(names.map((name, index) => [name, items[index]]));

  const to = expectBytes(field.to, 0, 20);
  const data = expectBytes(field.data);
  const value = expectNumber(field.value);
  const gas = expectNumber(field.gas, 8);
  const feeCap = expectNumber(field.feeCap);
  const tip = expectNumber(field.tip ?? field.feeCap);
  const nonce = expectNumber(field.nonce, 8);

  const accessList = expectList(field.accessList ?? []).map((entry) => expectList(entry, 2));
  for (const [address] of accessList) expectBytes(address, 20);
  const keys = accessList.flatMap(([, keys]) => expectList(keys).map((key) => expectBytes(key, 32))).length;
  const delegations = expectList(field.authorizations ?? []).map(readAuthorization);

  requireWellFormed(prefix[0] !== SET_CODE || (to.length > 0 && delegations.length > 0));
  requireWellFormed(tip <= feeCap && nonce < 2n ** 64n - 1n);
  requireWellFormed(bytes.subarray(prefix.length).equals(RLP.encode(items)));

  const [v = 0n, r = 0n, s = 0n] = items.slice(-3).map((item) => expectNumber(item));
  const isUnprotected = prefix.length === 0 && (v === 27n || v === 28n);
  // EIP-155 puts the chain id of a legacy transaction into `v`, and signs it too.
  requireWellFormed(isUnprotected || chainId === (prefix.length > 0 ? expectNumber(field.chainId) : (v - 35n) >> 1n));
  const signed = [...items.slice(0, -3), ...(prefix.length > 0 || isUnprotected ? [] : [chainId, 0, 0])];
  const signature = encodeEcrecoverInput(prefix, signed, prefix.length > 0 ? v : (v + 1n) % 2n, r, s);
  requireWellFormed(signature !== null);

  const zeros = data.reduce((count, byte) => count + Number(byte === 0), 0);
  const shape = { data: data.length, zeros, addresses: accessList.length, keys, delegations: delegations.length };
  const call = { to: hex(to), hasValue: value > 0n, gas: Number(gas) };
  return {
    ...{ raw: hex(bytes), bytes: bytes.length, nonce, tip, feeCap, gas: call.gas, cost: feeCap * gas + value },
    signature,
    delegations: delegations.length,
    authorizations: () => delegations.flatMap((authorization) => authorization(chainId)),
    gasNeeded: (sender, isAmsterdam) => (isAmsterdam ? amsterdamGas(shape, call, sender) : osakaGas(shape, call)),
  };
}

/** Checks the form at once. The returned function does the hashing, which only a chosen transaction needs. */
function readAuthorization(item: Item) {
  const fields = expectList(item, 6);
  const chain = expectNumber(fields[0]);
  expectBytes(fields[1], 20);
  const nonce = expectNumber(fields[2], 8);
  const words = [expectNumber(fields[3], 1), expectNumber(fields[4]), expectNumber(fields[5])] as const;
  return (chainId: bigint) => {
    const signature =
      chain === 0n || chain === chainId ? encodeEcrecoverInput([AUTHORIZATION], fields.slice(0, 3), ...words) : null;
    return signature === null ? [] : { nonce, signature };
  };
}

/** Bytes of data and zero bytes among them, entries of the access list, and authorizations. */
type Shape = Readonly<Record<'data' | 'zeros' | 'addresses' | 'keys' | 'delegations', number>>;
type Call = { readonly to: string; readonly hasValue: boolean; readonly gas: number };

/** EIP-7825. */
export const EXECUTION_GAS_MAX = 2 ** 24;
const NEVER = Number.POSITIVE_INFINITY;
/** EIP-2028, and for a creation EIP-3860. */
const dataGas = ({ data, zeros }: Shape, isCreation: boolean): number =>
  16 * data - 12 * zeros + (isCreation ? 2 * Math.ceil(data / 32) : 0);

/** The intrinsic gas (EIP-2930, EIP-7702), or the floor of EIP-7623. */
function osakaGas(shape: Shape, { to, gas }: Call): number {
  const { data, zeros, addresses, keys, delegations } = shape;
  const isCreation = to === '0x';
  if (gas > EXECUTION_GAS_MAX || (isCreation && data > 49_152)) return NEVER;
  const lists = 2_400 * addresses + 1_900 * keys + 25_000 * delegations;
  return 21_000 + Math.max((isCreation ? 32_000 : 0) + dataGas(shape, isCreation) + lists, 40 * data - 30 * zeros);
}

/** The intrinsic gas (EIP-2780, EIP-8038), or the floor of EIP-7976 and EIP-7981. */
function amsterdamGas(shape: Shape, { to, hasValue, gas }: Call, sender: string): number {
  const { data, addresses, keys, delegations } = shape;
  const isCreation = to === '0x';
  const recipient = isCreation ? 12_000 : 3_000 + (hasValue ? 6_000 : 0);
  const base = 12_000 + (to === sender ? 0 : recipient) + 64 * (20 * addresses + 32 * keys);
  const lists = 2_900 * addresses + 2_000 * keys + 7_816 * delegations;
  const needed = base + Math.max(dataGas(shape, isCreation) + lists, 64 * data);
  return gas >= 2 ** 32 || needed > EXECUTION_GAS_MAX ? NEVER : needed;
}

/** True if `next` may replace `held`, by the rule of geth's pool: both of its prices are a tenth higher. */
export const outbids = (next: Transaction, held: Transaction): boolean =>
  (['tip', 'feeCap'] as const).every((price) => next[price] > held[price] && next[price] >= (11n * held[price]) / 10n);
