// Collects the members' statements for `synod param rules`. They are signed, so their source does not matter.

import { z } from 'zod';
import { equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import * as schemas from '../../daemon/http/schemas.ts';
import { type Change, isStated } from '../../protocol/epoch/control.ts';
import { agreedOf, type EpochDocument } from '../../protocol/epoch/document.ts';
import { usageError } from '../shared/errors.ts';
import { bytesOf, readJsonFile } from '../shared/input-files.ts';
import { readNetwork, type Where } from '../shared/network.ts';
import { fetchStatus } from '../shared/replica-http.ts';

export interface RulesOptions extends Where {
  readonly status?: readonly string[];
  readonly leaveBehind?: readonly string[];
}

const askMs = 5_000;
const fileBytesMax = 1 << 20;

/** [VER-7] Returns the change with the valid statements that were found. If a member has made several, the lowest counts. */
export async function rulesChange(
  document: EpochDocument,
  rules: number,
  { status = [], leaveBehind: behind = [], ...where }: RulesOptions,
): Promise<Change> {
  const urls = readNetwork(where).endpoints.flatMap(({ http }) => http ?? []);
  const asked = await Promise.all(urls.map((url) => fetchStatus(url, askMs)));
  const saved = status.map((file) =>
    readJsonFile(file, z.object({ rules: schemas.rules }), fileBytesMax, (problem) =>
      usageError(`${file}: ${problem}`, "Give a member's answer to GET /v1/status."),
    ),
  );
  const valid = [...asked, ...saved]
    .flatMap((each) => each?.rules?.statement ?? [])
    .map(({ publicKey, known, signature }) => ({ publicKey: bytesOf(publicKey), known, signature: bytesOf(signature) }))
    .filter((each) => isStated(native, document.chainId, agreedOf(document).epoch, each))
    .sort((a, b) => a.known - b.known);
  const statements = document.members
    .filter(({ name }) => !behind.includes(name))
    .flatMap(({ publicKey }) => valid.find((each) => equalBytes(each.publicKey, publicKey)) ?? []);
  return { change: 'set-rules', rules, statements, behind };
}
