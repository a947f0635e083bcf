// Damage to the files of a stopped replica, after which it must not start. e2e/damage/ has the damage that heals.

import { readFileSync, rmSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { decodeSignState } from '../../../keys/guard/sign-state.ts';
import { decodeSlotFile } from '../../../keys/guard/slots.ts';

export interface Damage {
  readonly name: string;
  /** `data` is the replica's data directory. */
  do(data: string): void;
  /** On standard error of the start that is refused. */
  readonly code: RegExp;
  readonly exit: number;
}

const signState = (data: string) => join(data, 'sign-state');

/** Returns the log position that this replica's signatures require. Only votes raise it, not fetched blocks. */
export function signedFor(data: string): number {
  const slot = decodeSlotFile(readFileSync(signState(data)));
  const state = slot === undefined ? undefined : decodeSignState(slot.content);
  if (state === undefined) throw new Error('no whole sign-state');
  return state.floor.sequence;
}

export const damages: readonly Damage[] = [
  { name: 'the sign-state file is gone', do: (data) => rmSync(signState(data)), code: /\[guard-missing\]/, exit: 1 },
  {
    name: 'the sign-state file ends too early',
    do: (data) => truncateSync(signState(data), statSync(signState(data)).size - 1),
    code: /\[guard-damaged\]/,
    exit: 2,
  },
];
