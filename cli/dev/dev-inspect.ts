// `synod dev --inspect`: chooses the replica that gets a debugger, and the ports.
// Only one replica gets one, so the others keep ordering while that replica waits at a breakpoint.

import { applicationDebuggerPort, DEBUGGER_HOST } from '../../daemon/process/debugger.ts';
import { usageError } from '../shared/errors.ts';
import { printNotice } from '../shared/output.ts';
import { arePortsFree } from '../shared/ports.ts';

/** Node's own default, where editors and Chromium look first. */
export const DEFAULT_INSPECT_PORT = 9229;

export interface InspectOptions {
  /** The name of a replica, or true for the first replica. */
  readonly inspect?: string | true;
  readonly inspectPort?: number;
}

export interface DebugTarget {
  readonly replica: string;
  readonly port: number;
  readonly hasApplication: boolean;
}

/**
 * Returns the replica to debug, or null if the options ask for none.
 * `executing` names the replicas with an application.
 * @throws a usage error if the replica is unknown, or if a port is in use
 */
export async function chooseDebugTarget(
  { inspect, inspectPort }: InspectOptions,
  names: readonly string[],
  executing: readonly string[],
): Promise<DebugTarget | null> {
  if (inspect === undefined && inspectPort === undefined) return null;

  const replica = typeof inspect === 'string' ? inspect : (names[0] ?? '');
  if (!names.includes(replica))
    throw usageError(`--inspect: ${replica} is not a replica of this network`, `Name one of ${names.join(', ')}.`);

  // Node would only print a warning for a port that is in use, and then run without a debugger.
  const port = inspectPort ?? DEFAULT_INSPECT_PORT;
  const hasApplication = executing.includes(replica);
  for (const each of hasApplication ? [port, applicationDebuggerPort(port)] : [port])
    if (!(await arePortsFree(DEBUGGER_HOST, each, 1)))
      throw usageError(`--inspect: port ${each} is in use`, 'Choose another port with --inspect-port.');

  return { replica, port, hasApplication };
}

export function printDebuggerAddresses({ replica, port, hasApplication }: DebugTarget): void {
  printNotice(`debugger of ${replica}: ${DEBUGGER_HOST}:${port}`);
  if (hasApplication) printNotice(`debugger of its application: ${DEBUGGER_HOST}:${applicationDebuggerPort(port)}`);
  printNotice('every user of this host can attach to a debugger, and can then read your keys');
}
