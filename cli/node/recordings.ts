// Finds and reads the input of `synod node replay`: one segment of a flight recording, or a folder of segments.
//
// A recording may come from somebody else's bug report, so its size is checked before it is read. A problem is returned
// and not thrown, because the caller skips a segment that a running replica has just deleted or begun.

import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { readSegment, SEGMENT_BYTES_MAX, type Segment } from '../../daemon/inspect/replay/format.ts';
import { type Origin, parseRecordingOrigin, type RecordingProblem } from '../../daemon/inspect/replay/origin.ts';
import { segmentNumber } from '../../daemon/replica/segment-files.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { InputError, readBoundedFile } from '../shared/input-files.ts';

/** Returns the segments in ascending order. The path is a segment, a folder of segments, or a data directory. */
export function listRecordingSegments(path: string, folderName: string): readonly string[] | RecordingProblem {
  const missingProblem = (problem: string): RecordingProblem => ({ refused: 'recording-missing', file: path, problem });
  try {
    if (!statSync(path).isDirectory()) return [path];
    for (const folder of [path, join(path, folderName)].filter((each) => existsSync(each))) {
      const names = readdirSync(folder).filter((name) => segmentNumber(name) !== null);
      if (names.length > 0) return names.sort().map((name) => join(folder, name));
    }
    return missingProblem('no segment of a flight recording in it');
  } catch (error) {
    return missingProblem(errorMessageOf(error));
  }
}

export type Recording = Segment & Origin;

/** Reads one segment and the genesis document in it. */
export function readRecording(file: string): Recording | RecordingProblem {
  const refuse = (refused: RecordingProblem['refused'], problem: string) => ({ refused, file, problem });
  let bytes: Uint8Array;
  try {
    bytes = readBoundedFile(file, SEGMENT_BYTES_MAX);
  } catch (error) {
    if (error instanceof InputError) return refuse('recording-malformed', 'larger than any segment');
    return refuse('recording-missing', errorMessageOf(error));
  }

  // Pass a plain Uint8Array, because every slice of a Buffer would be a Buffer too.
  const segment = readSegment(new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length));
  if ('refused' in segment) return refuse(segment.refused, segment.problem);

  const origin = parseRecordingOrigin(file, segment.head);
  return 'refused' in origin ? origin : { ...segment, ...origin };
}
