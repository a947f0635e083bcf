// The grants after a block: the allowlist of a permissioned chain. chain-state.ts asks `accessProblem`
// for each bundle of a block, and the mempool asks at admission.
//
// The epoch's document names the issuers. Each issuer has its own list, which it changes with signed grant
// transactions. A rising serial number prevents their replay. A client may submit while any list has a grant for it
// that has not ended. The end is compared with the parent block's time, and never with a clock, so all replicas agree.
//
// A member needs no grant: its replica key may write because the epoch names it. The node signs its application's
// transactions with that key, so the right ends in the block that removes the member or replaces the key.
//
// The reasons for this design:
//   - Grants are replicated state. A list in a config file binds only that node, so any member could admit anybody.
//   - With one shared list, an issuer could revoke the clients of another, or use up all entries.
//   - With rising serials, a revocation needs no lasting record. Gaps are allowed, so an offline issuer can use its
//     clock. Such an issuer hears of no epoch change, so its signatures count for as long as it stays. Only a recovery
//     can lose serials, and so only a recovery voids those signatures.
//   - The parent block decides, because the mempool knows the parent. So a primary and its followers agree on what is
//     owed.
//   - The lists are in chunk 0, because a new chunk would change the state digest of every open chain. Every checkpoint
//     writes all lists, at most 585 KiB.
//   - A grant for a member would need an issuer to begin, and would outlast the membership. A second key in the epoch
//     would need a place in every founding, rotation and recovery, and the same process would hold both keys.
//   - A suspension belongs to the member, because one operator alone can replace its key. A suspended member keeps its
//     no-ops, because its quarantine must still end.
//
// The grants are an immutable value. Blocks that change no grant share one value, and discarding a block needs no undo.

import { type Bytes, concat, equalBytes, toHex } from '../../crypto/bytes.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import type { BlockHeader } from '../chain/block.ts';
import type { Bundle } from '../chain/bundle.ts';
import {
  type Grant,
  type GrantChange,
  grantChangeIn,
  isGrant,
  ROW_BYTES,
  readGrantRow,
  writeGrantRow,
} from '../chain/grant.ts';
import { isControl } from '../epoch/control.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { isMemberNoOp } from './no-op.ts';

/** With 16 issuers, the lists take at most 585 KiB of a state chunk. */
export const ISSUER_GRANTS_MAX = 512;

export interface IssuerList {
  readonly issuer: Bytes;
  /** The epoch that added the issuer, or that a later recovery began. Transactions of earlier epochs are void. */
  readonly since: number;
  /** The serial of the issuer's last transaction from that epoch on, or 0. */
  readonly serial: number;
  /** By client key in hex, oldest change first. */
  readonly grants: ReadonlyMap<string, Grant>;
}

/** One list for each issuer, in the order of the epoch's document. Empty on an open chain. */
export type Grants = readonly IssuerList[];

export type AccessProblem = 'not-granted' | 'grant-refused';

/** Returns an empty list for each issuer of the epoch. */
export const grantsAtStart = ({ issuers = [], epoch }: EpochDocument): Grants =>
  issuers.map((issuer) => ({ issuer, since: epoch, serial: 0, grants: new Map() }));

/** [GRANT-8] Returns the grants with which the epoch `next` begins. */
export const grantsForNextEpoch = (
  ended: EpochDocument,
  lists: Grants,
  next: EpochDocument,
  isRecovery: boolean,
): Grants =>
  grantsAtStart(next).map((empty) => {
    const list = findIssuerList(lists, empty.issuer) ?? empty;
    const grants = new Map(list.grants);
    // A member that joined later has caught up under a grant, which must not outlast its membership.
    for (const { publicKey } of ended.members) grants.delete(toHex(publicKey));
    // A recovery can lose blocks, and with them the serials that prevent a replay.
    return { ...(isRecovery ? empty : list), grants };
  });

const findIssuerList = (lists: Grants, key: Bytes) => lists.find(({ issuer }) => equalBytes(issuer, key));

/**
 * Returns the client's grant with the largest share, among those that have not ended at `time`. Null if there is none.
 */
export function activeGrantAt(lists: Grants, client: Bytes, time: number): Grant | null {
  if (lists.length === 0) return null;

  const name = toHex(client);
  let best: Grant | null = null;
  for (const { grants } of lists) {
    const grant = grants.get(name);
    if (grant !== undefined && grant.end > time && grant.share > (best?.share ?? 0)) best = grant;
  }
  return best;
}

/** True if a grant ends after `from`, and no later than `to`. */
export function anyGrantEndsBetween(lists: Grants, from: number, to: number): boolean {
  for (const { grants } of lists) for (const { end } of grants.values()) if (end > from && end <= to) return true;
  return false;
}

/**
 * True if the bundle is one grant or control transaction.
 * Such a transaction carries its own authority, and runs at most once.
 */
export const isSelfAuthorised = ({ transactions }: Pick<Bundle, 'transactions'>): boolean =>
  transactions.length === 1 && transactions.every((only) => isGrant(only) || isControl(only));

/**
 * [GRANT-3] [GRANT-5] Returns why the bundle may not be in the block after `parent`, or null.
 * Verifies no signature.
 */
export function accessProblem(
  lists: Grants,
  document: EpochDocument,
  parent: BlockHeader,
  bundle: Bundle,
): AccessProblem | null {
  if (bundle.transactions.some(isGrant)) {
    const change = grantChangeIn(bundle);
    const isValid =
      change !== null && change.epoch <= document.epoch && isGrantChangeAllowed(lists, change, parent.time);
    return isValid ? null : 'grant-refused';
  }

  const isGranted = activeGrantAt(lists, bundle.client, parent.time) !== null;
  return mayWrite(document, bundle, isGranted) || isMemberNoOp(bundle, document, parent.height) ? null : 'not-granted';
}

/** [GRANT-5] [GRANT-6] [GRANT-11] True if the client may write. For a member's key, only the epoch decides. */
export function mayWrite(
  { members, issuers }: EpochDocument,
  bundle: Pick<Bundle, 'client' | 'transactions'>,
  isGranted: boolean,
): boolean {
  const member = members.find(({ publicKey }) => equalBytes(publicKey, bundle.client));
  if (isSelfAuthorised(bundle)) return true;
  if (member !== undefined) return !member.isSuspended;
  return issuers === undefined || isGranted;
}

/** True if the issuer exists, the serial is new, and the issuer's list has room for the change. */
function isGrantChangeAllowed(
  lists: Grants,
  { issuer, epoch, serial, client, share }: GrantChange,
  time: number,
): boolean {
  const list = findIssuerList(lists, issuer);
  if (list === undefined || epoch < list.since || serial <= list.serial) return false;

  const { grants } = list;
  const needsRoom = share !== 0 && grants.size >= ISSUER_GRANTS_MAX && !grants.has(toHex(client));
  // A full list has room if one of its grants has ended, because the change removes ended grants.
  return !needsRoom || anyGrantEndsBetween([list], -1, time);
}

/** [GRANT-4] Returns the grants after a valid change. */
export function withGrantChange(lists: Grants, { epoch: _, serial, ...changed }: GrantChange, time: number): Grants {
  const name = toHex(changed.client);
  return lists.map((list) => {
    if (!equalBytes(list.issuer, changed.issuer)) return list;

    const grants = new Map<string, Grant>();
    for (const [key, grant] of list.grants) if (key !== name && grant.end > time) grants.set(key, grant);
    if (changed.share > 0) grants.set(name, changed);
    return { ...list, serial, grants };
  });
}

export function encodeGrants(lists: Grants): Bytes {
  const parts = lists.map(({ since, serial, grants }) => {
    const layout = new LayoutWriter(8 + 8 + 4 + ROW_BYTES * grants.size).u64(since).u64(serial).u32(grants.size);
    for (const grant of grants.values()) writeGrantRow(layout, grant);
    return layout.done();
  });
  return concat(...parts);
}

/** Decodes the issuers' lists. The bytes must be certified, or written by this replica. */
export function decodeGrants({ issuers = [] }: EpochDocument, bytes: Bytes): Grants {
  const reader = new LayoutReader(new Uint8Array(bytes));
  return issuers.map((issuer) => {
    const since = reader.u64();
    const serial = reader.u64();
    const rows = Array.from({ length: reader.u32() }, () => ({ issuer, ...readGrantRow(reader) }));
    return { issuer, since, serial, grants: new Map(rows.map((grant) => [toHex(grant.client), grant])) };
  });
}
