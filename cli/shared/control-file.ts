// The JSON file in which operators exchange an epoch change. Only the signed payload is authoritative. Each operator reviews the file
// (`synod control show`), signs it and passes it on. Separately signed copies can be combined.

import { writeFile } from 'node:fs/promises';
import { z } from 'zod';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { changeInWords } from '../../inspect/why/change.ts';
import { type Control, decodeControl, encodeControl } from '../../protocol/verify/verify.ts';
import { Complaint } from './errors.ts';
import { bytesOf, readJsonFile } from './input-files.ts';

/** More than the largest control transaction in hex, with what surrounds it. */
const fileBytesMax = 256 << 10;

const hex = (bytes: number) =>
  z.string().regex(new RegExp(`^[0-9a-f]{${2 * bytes}}$`), `${2 * bytes} characters of lower-case hex`);
const count = z.int().min(0).max(Number.MAX_SAFE_INTEGER);

const schema = z.strictObject({
  synod: z.literal('control'),
  version: z.literal(1),
  /** This field and the next two are for people. They must agree with the payload. */
  chainId: hex(32),
  epoch: count,
  changes: z.array(z.string()),
  payload: z.string().regex(/^(?:[0-9a-f]{2})+$/, 'lower-case hex'),
  signatures: z.array(z.strictObject({ operatorKey: hex(32), signature: hex(64) })),
  joins: z.array(z.strictObject({ publicKey: hex(32), height: count, signature: hex(64) })),
});

export function readControlFile(file: string): Control {
  const { payload, signatures, joins, chainId, epoch } = readJsonFile(file, schema, fileBytesMax, (problem) =>
    malformed(file, problem),
  );
  const control = decodeControl(
    native.sha256,
    encodeControl({
      payload: bytesOf(payload),
      signatures: signatures.map((each) => ({
        operatorKey: bytesOf(each.operatorKey),
        signature: bytesOf(each.signature),
      })),
      // The cast: a count is a height.
      joins: joins.map((each) => ({
        publicKey: bytesOf(each.publicKey),
        height: each.height as Control['joins'][number]['height'],
        signature: bytesOf(each.signature),
      })),
    }),
  );
  if ('refused' in control) throw malformed(file, `${control.field}: ${control.refused}`);
  // The readable fields must not mislead a person who does not decode the payload.
  if (toHex(control.body.chainId) !== chainId || control.body.epoch !== epoch)
    throw malformed(file, 'chainId and epoch are not those of the payload');
  return control;
}

export async function writeControlFile(file: string, control: Control, replace: boolean): Promise<void> {
  const { payload, body, signatures, joins } = control;
  const json: z.input<typeof schema> = {
    synod: 'control',
    version: 1,
    chainId: toHex(body.chainId),
    epoch: body.epoch,
    changes: body.changes.map(changeInWords),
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
  };
  await writeFile(file, `${JSON.stringify(json, null, 2)}\n`, { flag: replace ? 'w' : 'wx' });
}

/** Merges the signatures and joins of several copies of one change. If a key has two joins, keeps the later. */
export function combineControls(controls: readonly Control[]): Control | { readonly differs: number } {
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
  return inOrder({ ...first, signatures: [...signatures.values()], joins: [...joins.values()] });
}

/** Returns the change with its signatures and joins in wire order. */
export function inOrder(control: Pick<Control, 'payload' | 'signatures' | 'joins'>): Control {
  const ordered = decodeControl(native.sha256, encodeControl(control));
  if ('refused' in ordered) throw new Error(`control: ${ordered.refused} ${ordered.field}`);
  return ordered;
}

function malformed(file: string, problem: string): Complaint {
  return new Complaint({
    code: 'control-file-malformed',
    sentence: `${file}: ${problem}`,
    remedy: 'Give a file that `synod member`, `synod param` or `synod control` wrote, unchanged.',
  });
}
