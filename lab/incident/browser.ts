// The parts of the incident viewer that need a browser: it gets the files from a chooser or a drop, and shares the
// thread with the browser's drawing. load.ts and player.ts take both as arguments, so they also run in Node.
//
// In a folder only `.flight` files are read, because a node's keys may lie beside them. `paced` makes a replay pause
// after each 20 ms of work, and tells it when it is cancelled.

import type { FlightFile } from './cursor.ts';
import type { LoadProgress } from './load.ts';

/** The replay lets the browser draw after this much work. */
const SLICE_MS = 20;
const PROGRESS_MS = 200;
/** The most entries that are searched in dropped folders. */
const ENTRIES_MAX = 20_000;

export function paced(signal: AbortSignal, onProgress: (share: number) => void): LoadProgress {
  let yieldedAt = performance.now();
  let reportedAt = yieldedAt;
  return (share) => {
    const now = performance.now();
    if (signal.aborted || now - yieldedAt < SLICE_MS) return !signal.aborted;
    if (now - reportedAt >= PROGRESS_MS) {
      reportedAt = now;
      onProgress(share);
    }
    // Unlike a timer, a message is not delayed in a hidden tab.
    return new Promise((resolve) => {
      const { port1, port2 } = new MessageChannel();
      port1.onmessage = () => {
        port1.close();
        yieldedAt = performance.now();
        resolve(!signal.aborted);
      };
      port2.postMessage(null);
    });
  };
}

/** All replicas use the same file names, so a file is named by its path if that is known. */
const named = (file: File, path: string): FlightFile => ({
  name: path || file.name,
  size: file.size,
  slice: (from, to) => file.slice(from, to),
});

/** In a folder, only segments are read: keys may lie beside them. */
const isWanted = (path: string): boolean => !path.includes('/') || path.endsWith('.flight');

export function chosenFiles(files: Iterable<File>): FlightFile[] {
  return [...files].map((file) => named(file, file.webkitRelativePath)).filter(({ name }) => isWanted(name));
}

/** Rejects if a folder cannot be read, or is too large. */
export async function droppedFiles({ items, files }: DataTransfer): Promise<FlightFile[]> {
  const entries = [...items].flatMap((item) => item.webkitGetAsEntry() ?? []);
  if (!entries.some(({ isDirectory }) => isDirectory)) return chosenFiles(files);
  const found: FlightFile[] = [];
  for (const entry of entries) {
    const path = entry.fullPath.slice(1);
    if (entry.isDirectory) {
      const reader = (entry as FileSystemDirectoryEntry).createReader();
      const more = () => new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject));
      for (let batch = await more(); batch.length > 0; batch = await more())
        if (entries.push(...batch) > ENTRIES_MAX) throw new Error(`it has more than ${ENTRIES_MAX} entries`);
    } else if (isWanted(path))
      found.push(
        named(await new Promise((resolve, reject) => (entry as FileSystemFileEntry).file(resolve, reject)), path),
      );
  }
  return found;
}
