// Reads and writes the JSON file in which operators pass an epoch change to each other. Each operator
// reviews the file with `synod change show`, signs it, and passes it on. Copies that were signed separately can be
// merged.
//
// Operators sign only the field `payload`, and every command decodes the change from that field. The fields `chainId`,
// `epoch` and `changes` repeat it for people. Reading checks the first two against the payload, and ignores `changes`.
// Reading verifies no signature; the plan of the change and the replicas do that.

import { writeFile } from 'node:fs/promises';
import { z } from 'zod';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { type Control, decodeControl, encodeControl } from '../../protocol/verify/verify.ts';
import { replaceTextFile } from '../../storage/files.ts';
import { CommandError } from './errors.ts';
import { fromCheckedHex, readJsonFile } from './input-files.ts';

export const hexBytes = z
  .string()
  .refine((text) => text.length % 2 === 0 && /^[0-9a-f]+$/.test(text), 'lower-case hex');

/**
 * [REC-32] [REC-33] The epoch proofs and the checkpoint that a member with an old backup needs. Nobody signs them:
 * they prove themselves.
 */
const annex = z.strictObject({ links: z.array(hexBytes), state: hexBytes.optional() });

export type ControlFile = Control & { readonly annex?: z.output<typeof annex> | undefined };

const hexOfLength = (bytes: number) =>
  z.string().regex(new RegExp(`^[0-9a-f]{${2 * bytes}}$`), `${2 * bytes} characters of lower-case hex`);
const count = z.int().min(0).max(Number.MAX_SAFE_INTEGER);

const schema = z.strictObject({
  synod: z.literal('control'),
  version: z.literal(1),
  /** This field and the next two are for people. They must agree with the payload. */
  chainId: hexOfLength(32),
  epoch: count,
  changes: z.array(z.string()),
  payload: hexBytes,
  signatures: z.array(z.strictObject({ operatorKey: hexOfLength(32), signature: hexOfLength(64) })),
  joins: z.array(z.strictObject({ publicKey: hexOfLength(32), height: count, signature: hexOfLength(64) })),
  /** Only in a recovery. */
  annex: annex.optional(),
});

/** [WIRE-54] The annex of a recovery holds all epoch proofs, so the file may be as large as its writer can make it. */
export function readControlFile(file: string): ControlFile {
  const { payload, signatures, joins, chainId, epoch, annex } = readJsonFile(file, schema, JSON_CHARS_MAX, (problem) =>
    malformedFileError(file, problem),
  );

  const control = decodeControl(
    native.sha256,
    encodeControl({
      payload: fromCheckedHex(payload),
      signatures: signatures.map((each) => ({
        operatorKey: fromCheckedHex(each.operatorKey),
        signature: fromCheckedHex(each.signature),
      })),
      // The cast is safe, because the schema allows only whole numbers from 0.
      joins: joins.map((each) => ({
        publicKey: fromCheckedHex(each.publicKey),
        height: each.height as Control['joins'][number]['height'],
        signature: fromCheckedHex(each.signature),
      })),
    }),
  );
  if ('refused' in control) throw malformedFileError(file, `${control.field}: ${control.refused}`);

  // The readable fields must not mislead a person who does not decode the payload.
  if (toHex(control.body.chainId) !== chainId || control.body.epoch !== epoch)
    throw malformedFileError(file, 'chainId and epoch are not those of the payload');
  return annex === undefined ? control : { ...control, annex };
}

export async function writeControlFile(file: string, control: ControlFile, replace: boolean): Promise<void> {
  const { payload, body, signatures, joins, annex } = control;
  const json: z.input<typeof schema> = {
    synod: 'control',
    version: 1,
    chainId: toHex(body.chainId),
    epoch: body.epoch,
    changes: body.changes.map(describeChange),
    payload: toHex(payload),
    signatures: signatures.map((each) => ({
      operatorKey: toHex(each.operatorKey),
      signature: toHex(each.signature),
    })),
    joins: joins.map((each) => ({
      publicKey: toHex(each.publicKey),
      height: each.height,
      signature: toHex(each.signature),
    })),
    annex,
  };

  const text = `${JSON.stringify(json, null, 2)}\n`;
  // Replace the file atomically, so that a full disk cannot destroy the signatures that it already has.
  await (replace ? replaceTextFile(file, text) : writeFile(file, text, { flag: 'wx' }));
}

/** Merges the signatures and joins of several copies of one change. If a key has two joins, keeps the later. */
export function combineControls(controls: readonly ControlFile[]): ControlFile | { readonly differs: number } {
  const [first, ...rest] = controls;
  if (first === undefined) return { differs: 0 };

  const signatures = new Map(first.signatures.map((each) => [toHex(each.operatorKey), each]));
  const joins = new Map(first.joins.map((each) => [toHex(each.publicKey), each]));
  for (const [index, control] of rest.entries()) {
    if (!equalBytes(control.payload, first.payload)) return { differs: index + 1 };
    for (const each of control.signatures) signatures.set(toHex(each.operatorKey), each);
    for (const each of control.joins)
      if (each.height >= (joins.get(toHex(each.publicKey))?.height ?? 0)) joins.set(toHex(each.publicKey), each);
  }

  return toWireOrder({ ...first, signatures: [...signatures.values()], joins: [...joins.values()] });
}

/** Returns the change with its signatures and joins in wire order. */
export function toWireOrder(control: Pick<ControlFile, 'payload' | 'signatures' | 'joins' | 'annex'>): ControlFile {
  const ordered = decodeControl(native.sha256, encodeControl(control));
  if ('refused' in ordered) throw new Error(`control: ${ordered.refused} ${ordered.field}`);
  return control.annex === undefined ? ordered : { ...ordered, annex: control.annex };
}

function malformedFileError(file: string, problem: string): CommandError {
  return new CommandError({
    code: 'control-file-malformed',
    sentence: `${file}: ${problem}`,
    remedy: 'Give a file that `synod change member`, `synod change param` or `synod change` wrote, unchanged.',
  });
}
