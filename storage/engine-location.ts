// The storage engine of a log, and the folder of that engine's files. open.ts reads both from the log's directory.

export type Backend = 'rocksdb' | 'classic-level';

export interface EngineLocation {
  readonly backend: Backend;
  /**
   * The folder of the engine's files: the log's directory, or after a conversion a folder in it with the engine's name.
   */
  readonly folder: string;
}
