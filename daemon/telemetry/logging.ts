// Makes the node's logger: structured lines on standard output, as one JSON object per line or in a format for people.
// These are the lines for operators; the replicated log is in storage/.
//
// Writing never blocks the replica (log-output.ts), so a stalled reader costs log lines, not votes. The level is the
// only setting that a running node reloads, on SIGHUP.
//
// A field may hold the text of a peer or an application. So both formats write each control character and line break of
// a message or a field as an escape, and no caller has to. They also hide the password of each URL.

import { createRequire } from 'node:module';
import pino, { type Logger } from 'pino';
import { escapeControls, escapeJsonText } from '../../crypto/exact-text.ts';
import { hideUrlPasswords } from '../../crypto/url-passwords.ts';
import { type LogFormat, type LogLevel, loadConfig } from '../config.ts';
import { LogOutput } from './log-output.ts';

export type { Logger } from 'pino';

export interface LoggingOptions {
  readonly level: LogLevel;
  readonly format: LogFormat;
  /** Appears in every line. */
  readonly member: string;
}

export interface FlushableLogger {
  readonly logger: Logger;
  /** Writes the remaining lines synchronously, with a short timeout. Call it just before the process exits. */
  flush(): void;
}

/** Every line has these fields. Of two fields with one name, a JSON parser keeps only the last. */
const RESERVED_FIELDS = ['level', 'time', 'member', 'msg'];

/** Returns a caller's fields, with the prefix `fields.` before each reserved name. */
function renameReservedFields(fields: Record<string, unknown>): Record<string, unknown> {
  const toSafeName = (name: string) => (RESERVED_FIELDS.includes(name) ? `fields.${name}` : name);
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [toSafeName(name), value]));
}

/** A reviver for `JSON.parse` that escapes every string, and the name of every field. */
function escapeStrings(_: string, value: unknown): unknown {
  if (typeof value === 'string') return escapeControls(value);
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [escapeControls(name), each]));
}

/** Returns a line of JSON without the password of any URL, such as that of a peer behind a proxy. */
function withoutPasswords(line: string): string {
  if (!line.includes('@')) return line;
  const hide = (_: string, value: unknown) => (typeof value === 'string' ? hideUrlPasswords(value) : value);
  return `${JSON.stringify(JSON.parse(line, hide))}\n`;
}

/** Returns a function that formats a line of JSON for people. A node that logs JSON never loads the package. */
function loadPrettyFormatter(): (line: string) => string {
  const { prettyFactory }: typeof import('pino-pretty') = createRequire(import.meta.url)('pino-pretty');
  const colorize = process.stdout.isTTY === true && !process.env.NO_COLOR;
  const prettify = prettyFactory({ colorize, ignore: 'pid,hostname', translateTime: 'HH:MM:ss.l' });
  return (line) => prettify(JSON.parse(line, escapeStrings));
}

export function createLogger({ level, format, member }: LoggingOptions): FlushableLogger {
  const output = new LogOutput(1);
  const options = {
    level,
    base: { member },
    timestamp: pino.stdTimeFunctions.isoTime,
    formatters: { level: (label: string) => ({ level: label }), log: renameReservedFields },
    // Only a precaution: no caller logs a secret.
    redact: { paths: ['passphrase', 'secret', 'privateKey', '*.passphrase', '*.secret', '*.privateKey'] },
  };

  const formatLine = format === 'json' ? escapeJsonText : loadPrettyFormatter();
  const write = (line: string) => output.write(formatLine(withoutPasswords(line)));
  return { logger: pino(options, { write }), flush: () => output.flush() };
}

/** Applies the log level of the config file. The result is logged at any level. */
export function reloadLogLevel(logger: Logger, file: string): void {
  const config = loadConfig(file);
  const from = logger.level;
  const to = 'refused' in config ? from : config.log.level;
  logger.level = 'info';
  if ('refused' in config) {
    const { refused: code, field, problem } = config;
    logger.warn({ code, field, problem }, 'SIGHUP: the log level stays; correct the config and send the signal again');
  } else logger.info({ from, to }, 'SIGHUP: the log level is set; other settings need a restart');
  logger.level = to;
}
