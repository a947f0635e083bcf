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
const isWanted = (path: string): boolean => !path.includes('/') || path.toLowerCase().endsWith('.flight');

export function chosenFiles(files: Iterable<File>): FlightFile[] {
  return [...files].map((file) => named(file, file.webkitRelativePath)).filter(({ name }) => isWanted(name));
}

/** A dropped file or folder, in either of the two APIs that browsers have for those. */
type DroppedItem = FileSystemEntry | FileSystemFileHandle | FolderHandle;
type FolderHandle = FileSystemDirectoryHandle & { values(): AsyncIterable<DroppedItem> };

/** Rejects if a folder cannot be read, or is too large. Call it during the event, after which a drop is empty. */
export async function droppedFiles({ items, files }: DataTransfer): Promise<FlightFile[]> {
  const dropped = [...items].filter(({ kind }) => kind === 'file');
  if (!dropped.some((item) => item.webkitGetAsEntry()?.isDirectory)) return chosenFiles(files);

  const roots = await Promise.all(dropped.map(openDropped));
  const queue = roots.flatMap((item) => (item === null ? [] : { item, path: item.name }));
  const found: FlightFile[] = [];
  for (const { item, path } of queue) {
    const isFolder = 'kind' in item ? item.kind === 'directory' : item.isDirectory;
    if (isFolder) {
      for await (const child of listFolder(item))
        if (queue.push({ item: child, path: `${path}/${child.name}` }) > ENTRIES_MAX)
          throw new Error(`it has more than ${ENTRIES_MAX} entries`);
    } else if (isWanted(path)) found.push(named(await openFile(item), path));
  }
  return found;
}

/** In a page from disk, Chromium can list a folder only through a handle. Other browsers give only entries. */
async function openDropped(
  item: DataTransferItem & { getAsFileSystemHandle?(): Promise<DroppedItem | null> },
): Promise<DroppedItem | null> {
  const handle = location.protocol === 'file:' ? item.getAsFileSystemHandle?.() : undefined;
  return handle ?? item.webkitGetAsEntry();
}

async function* listFolder(folder: DroppedItem): AsyncIterable<DroppedItem> {
  if ('values' in folder) return yield* folder.values();

  const reader = (folder as FileSystemDirectoryEntry).createReader();
  const readBatch = () => new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject));
  for (let batch = await readBatch(); batch.length > 0; batch = await readBatch()) yield* batch;
}

function openFile(file: DroppedItem): Promise<File> {
  if ('getFile' in file) return file.getFile();
  return new Promise((resolve, reject) => (file as FileSystemFileEntry).file(resolve, reject));
}
