// An epoch's rules are the version of the logic that decides whether a block is valid (ADR 22). A replica that does not
// know the rules of an epoch cannot take part in it.
//
// So before operators raise the number, each member signs a statement that names the highest rules it knows. This file
// has the bytes of that statement. The change carries the statements, and successor.ts refuses it if more than f are
// left out.

import type { Bytes } from '../../crypto/bytes.ts';
import { domainTag, LayoutWriter } from '../base/layout.ts';
import type { Epoch } from '../base/types.ts';
import { thisBuild } from '../base/versions.ts';

export interface RulesStatement {
  /** The member's replica key. */
  readonly publicKey: Bytes;
  /** The highest rules that the member knows. */
  readonly known: number;
  readonly signature: Bytes;
}

const tag = domainTag('synod-v1:rules');

/**
 * [VER-6] Returns the payload of a statement.
 * Like a key hint, it is signed as a `hello` frame, and never decodes as one.
 */
export const rulesPayload = (epoch: Epoch, known: number): Bytes =>
  new LayoutWriter(32).bytes(tag, 16).u64(epoch).u64(known).done();

export const knowsRules = ({ rules }: { readonly rules: number }): boolean => rules <= thisBuild.rules;
