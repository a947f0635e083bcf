// How many sockets clients and strangers get. The log, the vote guard and the members must always be able to open a file.

import { engineFilesMax, openFilesMax } from '../../storage/open-files.ts';
import type { NodeConfig } from '../config.ts';
import { defaultHttpLimits } from '../http/limits.ts';
import { HANDSHAKES_PER_MEMBER_MAX } from '../transport/admission.ts';
import type { Log } from '../transport/log.ts';
import { defaultOptions } from '../transport/options.ts';

/** Node's own files, the guard, the recorder, evidence, and the files of block bodies. */
const FILES_RESERVED = 64;
/** Two lanes, two dials, and the handshakes that come in. */
const FILES_PER_MEMBER = 4 + HANDSHAKES_PER_MEMBER_MAX;
const PLACES_MIN = 2;

/** [NET-5] Returns the limits of the transport, the client API and the HTTP API. If files are short, all places shrink by the same factor. */
export function socketLimits(
  { limits }: Pick<NodeConfig, 'limits'>,
  members: number,
  log: Pick<Log, 'warn'>,
  filesMax = openFilesMax(),
) {
  const { connectionsMax, probeConnectionsMax } = defaultHttpLimits;
  const { unauthenticatedMax } = defaultOptions;
  const wanted = limits.clientsMax + unauthenticatedMax + connectionsMax + probeConnectionsMax;
  const free = filesMax - engineFilesMax(filesMax) - FILES_RESERVED - FILES_PER_MEMBER * members;
  const fit = (places: number) => Math.min(places, Math.max(PLACES_MIN, Math.floor((places * free) / wanted)));
  const clientsMax = fit(limits.clientsMax);
  if (free < wanted)
    log.warn({ filesMax, clientsMax }, 'the open file limit is low, so fewer clients can connect: raise ulimit -n');
  const { connectionsPerAddressMax, clientBufferedBytesMax } = limits;
  return {
    transport: { clientsMax, connectionsPerAddressMax, unauthenticatedMax: fit(unauthenticatedMax) },
    // A client that is displaced leaves a moment after the newcomer has come.
    gateway: { connectionsMax: 2 * clientsMax, bufferedBytesMax: clientBufferedBytesMax },
    http: { connectionsMax: fit(connectionsMax), probeConnectionsMax: fit(probeConnectionsMax) },
  };
}
