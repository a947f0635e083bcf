// The program of a faulty member. An intruder puts it in the place of `cli/main.js` on one host (faulty.ts).
// It is the installed daemon, which also tells the lie that the file /etc/lie names. It signs without the vote guard.

import { readFileSync } from 'node:fs';
import { run } from '../../../cli/program.ts';
import { native } from '../../../crypto/native.ts';
import { passphraseSource } from '../../../daemon/config.ts';
import { requestKinds } from '../../../daemon/inspect/why/service.ts';
import { MemberNode } from '../../../daemon/node/member.ts';
import type { PeerTransport } from '../../../daemon/ports.ts';
import { installSignalHandlers } from '../../../daemon/process/signals.ts';
import { ServiceMeter } from '../../../daemon/telemetry/service-meter.ts';
import { type SecretKey, signBytes } from '../../../keys/keypair.ts';
import { loadKey } from '../../../keys/keystore.ts';
import { asHash } from '../../../protocol/base/types.ts';
import { type Genesis, storedParameters } from '../../../protocol/chain/genesis.ts';
import { signingBytes } from '../../../protocol/verify/verify.ts';
import { decodeFrame, decodeMessage, encodeFrame, encodePayload, isRefusal } from '../../../protocol/wire/codec.ts';

export type Lie = 'withholds-votes' | 'cries-wolf' | 'votes-twice';

const tells = (lie: Lie): boolean => readFileSync('/etc/lie', 'utf8') === lie;

let genesis: Genesis;
let secret: SecretKey;

/** Returns the frames to send instead of this one. */
function instead(bytes: Uint8Array): Uint8Array[] {
  const frame = decodeFrame(bytes);
  if (isRefusal(frame) || !['pre-prepare', 'compact-block', 'prepare', 'commit'].includes(frame.kind)) return [bytes];
  if (tells('withholds-votes')) return [];
  const vote = decodeMessage(frame, { sha256: native.sha256, parameters: storedParameters });
  if (!tells('votes-twice') || isRefusal(vote) || (vote.kind !== 'prepare' && vote.kind !== 'commit')) return [bytes];
  const other = { ...vote, hash: asHash(vote.hash.map((byte) => byte ^ 1)) };
  const payload = encodePayload(other);
  const signature = signBytes(secret, signingBytes(genesis.chainId, other, payload));
  return [encodeFrame({ ...frame, payload, signature }), bytes];
}

const lying = (honest: PeerTransport): PeerTransport => ({
  send(to, frame, channel) {
    for (const each of instead(frame)) honest.send(to, each, channel);
  },
  broadcast(frame, channel) {
    for (const each of instead(frame)) honest.broadcast(each, channel);
  },
  banPeer: (...args) => honest.banPeer(...args),
  connectedPeers: () => honest.connectedPeers(),
  close: () => honest.close(),
});

// The false report says that nothing is ordered, and that every request takes a minute.
const { collectFigures } = ServiceMeter.prototype;
ServiceMeter.prototype.collectFigures = function (...args) {
  const figures = collectFigures.apply(this, args);
  if (!tells('cries-wolf')) return figures;
  const requests = requestKinds.map((kind) => ({ kind, ms: 60_000, usualMs: 10 }));
  return { ...figures, waitingMs: 60_000, quietMs: 60_000, requests };
};

const { start } = MemberNode;
MemberNode.start = async (config, keys, logger, course) => {
  const passphrase = passphraseSource(`${process.env.CREDENTIALS_DIRECTORY}/passphrase`);
  ({ secret } = await loadKey({ path: config.key, passphrase }));
  return start(config, keys, logger, course, { core: (_, membership) => ({ genesis } = membership), peers: lying });
};

installSignalHandlers({ hold: true });
process.exitCode = await run(process.argv.slice(2));
