// Changes a node's config for the commands. They edit the document, so defaults and relative paths stay as they are.

import { realpathSync, statSync } from 'node:fs';
import type { NodeConfigDocument } from '../../daemon/config.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { writeWhole } from '../../storage/files.ts';
import { json } from './network-files.ts';

/** The caller must have checked the file with `loadConfig`. */
export const readConfigDocument = (file: string): NodeConfigDocument => JSON.parse(readTextFile(file));

/** Replaces the file atomically. Its mode, and a symbolic link to it, stay. */
export const writeConfigDocument = (file: string, document: NodeConfigDocument): Promise<void> =>
  writeWhole(realpathSync(file), json(document), undefined, statSync(file).mode & 0o777);
