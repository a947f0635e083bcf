// Computes how many connection slots clients and strangers get. Each socket is an open file.
// The log, the vote guard and the members must always be able to open a file, or a flood of connections could stop the
// replica.
//
// So their files are set aside first. If the rest is too little for the configured limits, the slots shrink, and the
// node logs the limit that it would need. Handshakes, probes, 1,024 clients and 512 HTTP connections are served first,
// and shrink by one factor. Further slots share what is left.

import { engineFilesMax, openFilesMax } from '../../storage/open-files.ts';
import type { NodeConfig } from '../config.ts';
import { defaultHttpLimits } from '../http/limits.ts';
import type { Logger } from '../ports.ts';
import { ACCEPTORS } from '../transport/acceptors.ts';
import { HANDSHAKES_PER_MEMBER_MAX } from '../transport/handshake-slots.ts';
import { defaultOptions } from '../transport/options.ts';

/** Node's own files, the guard, the recorder, evidence, and the files of block bodies. */
const FILES_RESERVED = 64;
/** Two channels, two dials, the exchange of notices, and the handshakes that come in. */
const FILES_PER_MEMBER = 5 + HANDSHAKES_PER_MEMBER_MAX;
const SLOTS_MIN = 2;

/** This many slots for clients and for HTTP come first, with those for handshakes and probes. */
const CLIENTS_FIRST = 1024;
const HTTP_FIRST = 512;

/**
 * Returns the limits of the transport, the client API and the HTTP API,
 * and the limit of open files that all settings need.
 */
export function computeSocketLimits(
  { limits }: Pick<NodeConfig, 'limits'>,
  members: number,
  logger: Pick<Logger, 'warn'>,
  filesMax = openFilesMax(),
) {
  const { probeConnectionsMax } = defaultHttpLimits;
  const { unauthenticatedMax } = defaultOptions;
  const others = unauthenticatedMax + probeConnectionsMax;
  const wanted = others + limits.clientsMax + limits.httpConnectionsMax;
  const first = others + Math.min(limits.clientsMax, CLIENTS_FIRST) + Math.min(limits.httpConnectionsMax, HTTP_FIRST);
  const reserved = FILES_RESERVED + ACCEPTORS + FILES_PER_MEMBER * members;
  const free = Math.min(wanted, filesMax - engineFilesMax(filesMax) - reserved);

  const fitToFileLimit = (slots: number, firstSlots = slots) => {
    const early = Math.min(slots, firstSlots);
    const late = slots - early;
    // If the files do not even cover the early slots, those shrink by one factor. Otherwise the late ones do.
    const allowed = free <= first ? (early * free) / first : early + (late * (free - first)) / (wanted - first);
    return Math.min(slots, Math.max(SLOTS_MIN, Math.floor(allowed)));
  };
  const clientsMax = fitToFileLimit(limits.clientsMax, CLIENTS_FIRST);
  const connectionsMax = fitToFileLimit(limits.httpConnectionsMax, HTTP_FIRST);

  const filesWanted = wanted + reserved + engineFilesMax(Number.POSITIVE_INFINITY);
  if (free < wanted)
    logger.warn(
      { filesMax, filesWanted, clientsMax, httpConnectionsMax: connectionsMax },
      'the open file limit is low, so fewer clients can connect: raise ulimit -n',
    );

  // One address keeps its part of the slots.
  const connectionsPerAddressMax = Math.ceil((limits.connectionsPerAddressMax * clientsMax) / limits.clientsMax);
  return {
    filesWanted,
    transport: { clientsMax, connectionsPerAddressMax, unauthenticatedMax: fitToFileLimit(unauthenticatedMax) },
    // A client that is displaced leaves a moment after the newcomer has come.
    gateway: { connectionsMax: 2 * clientsMax, bufferedBytesMax: limits.clientBufferedBytesMax },
    http: { connectionsMax, requestsMax: connectionsMax, probeConnectionsMax: fitToFileLimit(probeConnectionsMax) },
  };
}
