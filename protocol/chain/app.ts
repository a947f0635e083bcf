// Says which version of the application executes a block (ADR 33). All nodes must switch code and settings at the same
// height, or their states would diverge. So the epoch document names the application, with the first block it applies
// to.
//
// That block is normally the first one of the epoch. A repair names an earlier block, and so also replaces the version
// for blocks that are already decided. So `appAt` searches backwards from the latest document, not from the block's own
// epoch.

import type { WireValue } from '../base/msgpack.ts';

export const CODE_PATTERN = /^[0-9a-f]{64}$/;
export const SETTINGS_PATTERN = /^[ -~]{1,4096}$/;

export interface AppVersion {
  readonly name: string;
  readonly version: number;
  /** The hash of the code, in hex. */
  readonly code: string;
  /** Only the application reads this text. The tools write JSON. */
  readonly settings: string;
}

export interface NamedApp extends AppVersion {
  /** The first block to which this applies. It is in an earlier epoch after a repair, and after any other change. */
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
export const UNNAMED = { version: 1, settings: '{}' } as const;

export const isSameApp = (one: NamedApp | undefined, other: NamedApp): boolean =>
  one?.from === other.from && appValues(one).join() === appValues(other).join();

/**
 * [APP-29] Returns the application of a block, given the documents from epoch 0 on. Undefined if none names one for it.
 */
export function appAt(documents: readonly { readonly app?: NamedApp }[], height: number): NamedApp | undefined {
  let app = documents.at(-1)?.app;
  while (app !== undefined && app.from > height) {
    const named = app;
    // To name an earlier application again undoes all switches in between.
    app = documents[documents.findIndex((each) => isSameApp(each.app, named)) - 1]?.app;
  }
  return app;
}
