// Keeps a node's incidents in a file, so that the list survives a restart. An incident is a period in which the node
// or the network was not well (daemon/inspect/reports/).
//
// Every ten seconds the file's modification time is set, and the content is written only if it has changed. After a
// crash, that time says when the node last ran. Nothing waits for the file, and no failure of it stops the node: an
// unreadable file starts an empty list.

import { readFile, stat, utimes } from 'node:fs/promises';
import { join } from 'node:path';
import { writeFileAtomically } from '../../storage/files.ts';
import { type IncidentList, IncidentTracker, incidentListSchema } from '../inspect/reports/incidents.ts';
import type { Logger } from '../ports.ts';

const SAVE_MS = 10_000;
const FILE_BYTES_MAX = 1 << 20;

/** Loads the incidents, and keeps saving them. Setting the file's time needs neither a sync nor free space. */
export async function openIncidentFile(dataDir: string, name: string, logger: Logger) {
  const path = join(dataDir, 'incidents.json');
  const stored = await readIncidentFile(path).catch((error): IncidentList => {
    if (error.code !== 'ENOENT') logger.warn({ path }, 'the file of incidents is unreadable; the list starts again');
    return { at: Date.now(), incidents: [] };
  });
  const incidents = new IncidentTracker(name, stored, (event, { level, ...incident }) =>
    logger[event === 'began' ? 'warn' : 'info']({ ...incident, health: level }, `an incident ${event}`),
  );

  let saved = '';
  let failed = false;
  let saving: Promise<void> | null = null;
  const saveIncidents = async () => {
    const { at, incidents: kept } = incidents.list;
    const text = JSON.stringify(kept);
    const time = new Date(at);
    try {
      await utimes(path, time, time).catch(() => (saved = ''));
      if (text !== saved) await writeFileAtomically(path, Buffer.from(text), time);
      [saved, failed] = [text, false];
    } catch (error) {
      if (!failed) logger.warn({ path, error: String(error) }, 'the incidents cannot be saved');
      failed = true;
    }
    saving = null;
  };

  const timer = setInterval(() => (saving ??= saveIncidents()), SAVE_MS).unref();
  const close = async () => {
    clearInterval(timer);
    await saving;
    await saveIncidents();
  };
  return { incidents, close };
}

async function readIncidentFile(path: string): Promise<IncidentList> {
  const { size, mtimeMs } = await stat(path);
  if (size > FILE_BYTES_MAX) throw new Error('too large');
  return incidentListSchema.parse({ at: Math.round(mtimeMs), incidents: JSON.parse(await readFile(path, 'utf8')) });
}
