// Reads and writes the JSON file in which operators pass an epoch change to each other. Each operator
// reviews the file with `synod change show`, signs it, and passes it on. Copies that were signed separately can be
// merged.
//
// Operators sign only the field `payload`, and every command decodes the change from that field. The fields `chainId`,
// `epoch` and `changes` repeat it for people, and reading refuses a file in which one of them differs from the payload.
// Reading verifies no signature; the plan of the change and the replicas do that.

import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { describeNamedVersion } from '../../protocol/chain/app.ts';
import { JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { type Control, decodeControl, encodeControl } from '../../protocol/verify/verify.ts';
import { CommandError } from './errors.ts';
import { fromCheckedHex, readJsonFile, tryReadJsonFile } from './input-files.ts';
import { type OutputFile, type OutputKind, PRIVATE, PUBLIC, updateFile } from './output-files.ts';

export const hexBytes = z
  .string()
  .toLowerCase()
  .refine((text) => text.length % 2 === 0 && /^[0-9a-f]+$/.test(text), 'expected hex digits, two for each byte');

/**
 * [REC-32] [REC-33] The epoch proofs and the checkpoint that a member with an old backup needs. Nobody signs them:
 * they prove themselves.
 */
const annex = z.strictObject({ links: z.array(hexBytes), state: hexBytes.optional() });

export type ControlFile = Control & { readonly annex?: z.output<typeof annex> | undefined };

const hexOfLength = (bytes: number) =>
  z
    .string()
    .toLowerCase()
    .regex(new RegExp(`^[0-9a-f]{${2 * bytes}}$`), `expected ${2 * bytes} hex digits`);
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

function controlFileKind(name: string, hasAnnex: boolean): OutputKind {
  const ofKind = schema.refine(({ annex }) => (annex !== undefined) === hasAnnex);
  return { name, matches: (path) => tryReadJsonFile(path, ofKind, JSON_CHARS_MAX) !== undefined };
}

export const CHANGE_FILE = controlFileKind('a change file', false);
export const RECOVERY_FILE = controlFileKind('a recovery file', true);

export const fileKindOf = ({ annex }: ControlFile): OutputKind => (annex === undefined ? CHANGE_FILE : RECOVERY_FILE);

/** [WIRE-54] The annex of a recovery holds all epoch proofs, so the file may be as large as its writer can make it. */
export function readControlFile(file: string): ControlFile {
  const { payload, signatures, joins, annex, ...readable } = readJsonFile(file, schema, JSON_CHARS_MAX, (problem) =>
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

  requireTrueReadableFields(file, readable, control);
  return annex === undefined ? control : { ...control, annex };
}

/** Throws if the readable fields would mislead a person who does not decode the payload. */
function requireTrueReadableFields(
  file: string,
  { chainId, epoch, changes }: Pick<z.output<typeof schema>, 'chainId' | 'epoch' | 'changes'>,
  { body }: Control,
): void {
  if (toHex(body.chainId) !== chainId || body.epoch !== epoch)
    throw malformedFileError(file, 'chainId and epoch are not those of the payload');

  const signed = body.changes.map(describeChange);
  const withLowerCaseKeys = (line: string) => line.replace(/\b[0-9a-f]{64}\b/gi, (key) => key.toLowerCase());
  // A stored file may give a version that keeps ids by its number, as the payload has it.
  const withVersionInWords = (line: string, index: number): string => {
    const change = body.changes[index];
    const named = change?.change === 'set-app' ? change.app.version : undefined;
    return named === undefined ? line : line.replace(`version ${named},`, `${describeNamedVersion(named)},`);
  };
  if (isDeepStrictEqual(changes.map(withVersionInWords).map(withLowerCaseKeys), signed.map(withLowerCaseKeys))) return;
  throw new CommandError({
    code: 'control-file-malformed',
    sentence: `${file}: the text in \`changes\` is not what the payload does`,
    remedy: [
      'Operators sign only the payload, which says:',
      ...signed.map((line) => `  ${line}`),
      'Editing the text does not edit the change. Draft the change again, or ask the sender who has edited the file.',
    ],
  });
}

export const writeControlFile = (output: OutputFile, control: ControlFile): Promise<void> =>
  output.write(encodeControlFile(control), modeOf(control));

/** Replaces the file atomically, so that a full disk cannot destroy the signatures that it already has. */
export const updateControlFile = (file: string, control: ControlFile): Promise<void> =>
  updateFile(file, encodeControlFile(control), modeOf(control));

/** The state of a checkpoint lists the clients, which a permissioned chain shows only to its readers. */
const modeOf = ({ annex }: ControlFile) => (annex?.state === undefined ? PUBLIC : PRIVATE);

function encodeControlFile({ payload, body, signatures, joins, annex }: ControlFile): string {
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
  return `${JSON.stringify(json, null, 2)}\n`;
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
