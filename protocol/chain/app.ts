// Says which version of the application executes a block. All nodes must switch code and settings at the same
// height, or their states would diverge. So the epoch document names the application, with the first block it applies
// to.
//
// That block is normally the first one of the epoch. A patch names an earlier block, and so also replaces the version
// for blocks that are already decided. So `appVersionAt` searches backwards from the latest document, not from the
// block's own epoch.
//
// A skip is a patch of another kind: it keeps one transaction from the application, from a block on.
// A document has only the skips that began its epoch, so no number of skips can fill it.
// `skippedTransactionsAt` adds them up.
//
// The named version also says whether the chain keeps the ids of payments for ever: it is then higher by a fixed offset.
// The application never sees the offset. A release without that feature would compute other states. Such a release finds
// a version that its code lacks, so it pauses the application, and goes on voting. A new field would make the documents
// unreadable for its nodes and verifiers, and it would ignore a mark in the settings.
//
// The reasons for this design:
//   - A switch is a control transaction, so it needs no running application. It holds no statements of members, as a
//     switch of rules does: a member that lacks the version still votes, so the order is never at risk.
//   - The first block of a patch or a skip stands in the epochs. So it is the same for all nodes, and survives
//     backups, pruning and recoveries. The tool chooses that block (cli/reconfigure/app-plan.ts), but safety rests on
//     the members (protocol/app/signing.ts), because reports grow old and operators may lie.
//   - Code with a higher version runs before the switch. Otherwise the second upgraded member of four would end all
//     proofs. `synod app check` tests its old blocks beforehand, and the comparison of hashes does so afterwards.
//   - Skips exist because a patch with new code takes hours, and the operators of a stock program cannot write one.
//   - A skip names bytes, and lasts. If it named a position, anybody could order the same bytes again. A hash also
//     reaches a transaction that the application has deferred. The price is that each node hashes every transaction
//     once more.
//   - No node skips by itself. A crash or a timeout may happen on one host alone, so the states would differ.

import type { WireValue } from '../base/msgpack.ts';

export const HASH_PATTERN = /^[0-9a-f]{64}$/;
export const SETTINGS_PATTERN = /^[ -~]{1,4096}$/;

export interface AppVersion {
  readonly name: string;
  /** As the epoch names it. `splitNamedVersion` gives the application's own number. */
  readonly version: number;
  /** The hash of the code, in hex. */
  readonly code: string;
  /** Only the application reads this text. The tools write JSON. */
  readonly settings: string;
}

export interface NamedApp extends AppVersion {
  /** The first block to which this applies. It is in an earlier epoch after a patch, and after any other change. */
  readonly from: number;
}

export const appField = (app: NamedApp | undefined) => (app === undefined ? {} : { app });

export const appValues = ({ name, version, code, settings }: AppVersion): WireValue[] => [
  name,
  version,
  code,
  settings,
];

/** The version and settings of blocks for which no epoch names any. */
export const DEFAULT_APP_VERSION = { version: 1, settings: '{}' } as const;

/** Far above every version in use, also above one that is a date with a time. */
export const KEEPS_IDS_OFFSET = 8_000_000_000_000_000;

export interface BlockVersion {
  readonly version: number;
  readonly keepsIds?: boolean | undefined;
}

/** [FATE-12] Returns the application's own version, and whether the chain keeps ids for ever. */
export const splitNamedVersion = (named: number): BlockVersion =>
  named > KEEPS_IDS_OFFSET ? { version: named - KEEPS_IDS_OFFSET, keepsIds: true } : { version: named };

/** [FATE-12] Returns the number that an epoch names for this version. */
export const toNamedVersion = ({ version, keepsIds }: BlockVersion): number =>
  keepsIds ? version + KEEPS_IDS_OFFSET : version;

export const namesKeptIds = (app: { readonly version: number } | undefined): boolean =>
  app !== undefined && app.version > KEEPS_IDS_OFFSET;

/** Returns a named version in words, such as "version 2 (keeps ids for ever)". */
export function describeNamedVersion(named: number): string {
  const { version, keepsIds } = splitNamedVersion(named);
  return `version ${version}${keepsIds ? ' (keeps ids for ever)' : ''}`;
}

/** [APP-31] True if this code can execute the blocks of a named version. */
export function canExecuteVersion(
  code: { readonly versions: readonly number[]; readonly canKeepIds?: boolean | undefined },
  named: number,
): boolean {
  const { version, keepsIds } = splitNamedVersion(named);
  return code.versions.includes(version) && (!keepsIds || code.canKeepIds === true);
}

export const isSameApp = (one: NamedApp | undefined, other: NamedApp): boolean =>
  one?.from === other.from && appValues(one).join() === appValues(other).join();

/**
 * [APP-29] Returns the application of a block, given the documents from epoch 0 on. Undefined if none names one for it.
 */
export function appVersionAt(documents: readonly { readonly app?: NamedApp }[], height: number): NamedApp | undefined {
  let app = documents.at(-1)?.app;
  while (app !== undefined && app.from > height) {
    const named = app;
    // To name an earlier application again undoes all switches in between.
    app = documents[documents.findIndex((each) => isSameApp(each.app, named)) - 1]?.app;
  }
  return app;
}

export interface Skip {
  /** The SHA-256 of the transaction, in hex. */
  readonly transaction: string;
  /** The first block to which the skip applies. */
  readonly from: number;
  /** True if this cancels an earlier skip with the same transaction and first block. */
  readonly isUndo: boolean;
}

export const skipValues = ({ transaction, from, isUndo }: Skip): WireValue[] => [transaction, from, isUndo];

/** [APP-47] Returns the hashes of the transactions that are skipped in a block, sorted, and each once. */
export function skippedTransactionsAt(
  documents: readonly { readonly skips?: readonly Skip[] }[],
  height: number,
): string[] {
  const latest = new Map<string, Skip>();
  for (const { skips = [] } of documents)
    for (const skip of skips) latest.set(`${skip.transaction} ${skip.from}`, skip);

  const applying = [...latest.values()].filter(({ from, isUndo }) => from <= height && !isUndo);
  return [...new Set(applying.map(({ transaction }) => transaction))].sort();
}
