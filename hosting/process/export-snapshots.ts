// Makes snapshots from an application's `export` and `import`, inside the application's process.
// The application writes or reads one file, and this adapter cuts the file into chunks or joins them.
// An export is deleted as soon as it is open, so its disk space is freed when the process ends, even in a crash.

import { closeSync, fstatSync, openSync, readSync, rmSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Application, Position, Snapshots } from '../contract/application.ts';
import { CHUNK_BYTES_MAX } from './calls.ts';

/** Returns undefined unless the application has both methods. */
export function createExportSnapshots(
  app: Application,
  directory: string,
  currentPosition: () => Position,
): Snapshots | undefined {
  const exportState = app.export?.bind(app);
  const importState = app.import?.bind(app);
  if (exportState === undefined || importState === undefined) return undefined;

  const file = join(directory, '.synod-export');
  const removeExportFile = () => rmSync(file, { force: true });
  /** The exports are open and have no name, so they vanish with this process. */
  let openExports: { readonly height: number; readonly fd: number }[] = [];
  // the daemon asks for no other
  const exportFdAt = (height: number) => openExports.find((each) => each.height === height)!.fd;
  removeExportFile();

  return {
    async take(wanted = []) {
      for (const { height, fd } of openExports) if (!wanted.includes(height)) closeSync(fd);
      openExports = openExports.filter(({ height }) => wanted.includes(height));

      const written = await exportState(file);
      const position = written?.height === undefined ? currentPosition() : written;
      // Two exports of one height may differ, and somebody is reading the first one.
      const isNew = !openExports.some(({ height }) => height === position.height);
      if (isNew) openExports.push({ height: position.height, fd: openSync(file, 'r') });
      removeExportFile();

      const fd = exportFdAt(position.height);
      return { ...position, chunks: Math.ceil(fstatSync(fd).size / CHUNK_BYTES_MAX) };
    },
    chunk({ height }, index) {
      const chunk = Buffer.alloc(CHUNK_BYTES_MAX);
      return chunk.subarray(0, readSync(exportFdAt(height), chunk, 0, chunk.length, index * CHUNK_BYTES_MAX));
    },
    async restore(snapshot, chunks) {
      await writeFile(file, chunks);
      return Promise.resolve(importState(file, snapshot)).finally(removeExportFile);
    },
  };
}
