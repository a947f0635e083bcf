// The storage engines that the tests expect on this platform. The list does not ask storage/, so that a broken patch of
// RocksDB fails the tests, and does not skip them.

import { existsSync } from 'node:fs';
import type { Backend } from '../../storage/engine-location.ts';

const hasRocks = process.platform === 'linux' && process.arch === 'x64' && !existsSync('/etc/alpine-release');

/** The first is the engine of a new log. */
export const backends: readonly Backend[] = hasRocks ? ['rocksdb', 'classic-level'] : ['classic-level'];

/** The options of a test that needs RocksDB. */
export const needsRocks = { skip: !hasRocks && 'RocksDB has no tested binary for this platform' };
