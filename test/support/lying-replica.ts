// A lying replica as a process: the real daemon (daemon/node/member.ts) with one rule overridden
// (test/support/liars.ts). This file reads the replica's key as a thief would,
// and signs the lies without the vote guard.
//
// node lying-replica.js LIE config.json --with-parent

import { native } from '../../crypto/native.ts';
import { checkAgainstGenesis, loadConfig, loadGenesis, passphraseSource } from '../../daemon/config.ts';
import { channelOf } from '../../daemon/loop/kinds.ts';
import { MemberNode } from '../../daemon/node/member.ts';
import { loadKeys } from '../../daemon/node/node-keys.ts';
import type { Channel, PeerTransport } from '../../daemon/ports.ts';
import { exitNow } from '../../daemon/process/exit.ts';
import { createLogger } from '../../daemon/telemetry/logging.ts';
import { signBytes } from '../../keys/keypair.ts';
import { loadKey } from '../../keys/keystore.ts';
import { randomFrom } from '../../lab/sim/random.ts';
import { byzantineQuorums } from '../../protocol/base/quorum.ts';
import { asEpoch, asReplicaId, type ReplicaId } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Core } from '../../protocol/core.ts';
import { decodePeerFrame, firstSpan, signingBytes } from '../../protocol/verify/verify.ts';
import { decodeFrame, encodeFrame, encodePayload, isRefusal } from '../../protocol/wire/codec.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { LIES, type LieName, LyingReplica } from './liars.ts';

const [lie = '', configFile = ''] = process.argv.slice(2);
if (!(lie in LIES)) throw new Error(`no such lie: ${lie}`);

function must<T extends object>(value: T): Exclude<T, { readonly refused: string }> {
  if ('refused' in value) throw new Error(JSON.stringify(value));
  return value as Exclude<T, { readonly refused: string }>; // as just seen
}

const config = must(loadConfig(configFile));
const { genesis } = must(loadGenesis(native, config.genesis));
const problem = checkAgainstGenesis(config, genesis);
if (problem !== undefined) throw new Error(JSON.stringify(problem));
const self = asReplicaId(genesis.initial.members.findIndex(({ name }) => name === config.member));
const { secret } = await loadKey({ path: config.key, passphrase: passphraseSource(config.passphraseFile) });
const { logger, flush } = createLogger({ ...config.log, member: config.member });

/** A transport that passes outgoing messages through the liar. */
class Mouth implements PeerTransport {
  readonly #inner: PeerTransport;
  readonly #others: readonly ReplicaId[];

  constructor(inner: PeerTransport) {
    this.#inner = inner;
    this.#others = genesis.initial.members.map(({ id }) => id).filter((id) => id !== self);
  }

  send(to: ReplicaId, frame: Uint8Array, channel: Channel): void {
    const message = ownMessage(frame, genesis);
    // Frames signed by other replicas pass unchanged.
    if (message === null) return this.#inner.send(to, frame, channel);
    const said = liar.says(to, message);
    if (said === message) this.#inner.send(to, frame, channel);
    else if (said !== null) this.say(to, said);
  }

  broadcast(frame: Uint8Array, channel: Channel): void {
    for (const to of this.#others) this.send(to, frame, channel);
  }

  say(to: ReplicaId, message: ReplicaMessage): void {
    const payload = encodePayload(message);
    const signature = signBytes(secret, signingBytes(genesis.chainId, message, payload));
    const frame = encodeFrame({ kind: message.kind, payload, sender: secret.publicKey, signature });
    this.#inner.send(to, frame, channelOf(message.kind));
  }

  banPeer(peer: ReplicaId, code: string): void {
    this.#inner.banPeer(peer, code);
  }
  connectedPeers(): readonly ReplicaId[] {
    return this.#inner.connectedPeers();
  }
  close(): Promise<void> {
    return this.#inner.close();
  }
}

function ownMessage(bytes: Uint8Array, { chainId, initial }: Genesis): ReplicaMessage | null {
  const { members, parameters } = initial;
  const frame = must(decodeFrame(bytes));
  const { quorum } = byzantineQuorums(members.length);
  const own = { crypto: native, chainId, epoch: asEpoch(0), span: firstSpan, members, quorum, parameters };
  const signed = decodePeerFrame(frame, own);
  return isRefusal(signed) || signed.sender !== self ? null : signed.message;
}

/**
 * Makes the core send no compact blocks.
 * The liar sees only finished frames, and cannot build the rival of a block from its compact block.
 */
function proposeWhole(core: Core): void {
  const step = core.step.bind(core);
  core.step = (inputs, now) => {
    const ready = step(inputs, now);
    const send = ready.send.map((each) => {
      if (each.message.kind !== 'pre-prepare') return each;
      const { compactBlock: _, ...message } = each.message;
      return { ...each, message };
    });
    return { ...ready, send };
  };
}

let mouth: Mouth | null = null;
const liar = new LyingReplica(LIES[lie as LieName], {
  self,
  n: genesis.initial.members.length,
  genesis,
  say: (to, message) => mouth?.say(to, message),
  after: (ms, run) => void setTimeout(run, ms).unref(),
  random: randomFrom(1),
});

const end = (code: number): never => {
  flush();
  exitNow(code);
};
const course = { mayObserve: false, last: 'none' } as const;
const node = await MemberNode.start(config, await loadKeys(config, logger), logger, course, {
  core(core) {
    proposeWhole(core);
    liar.deceive(core);
  },
  peers: (transport) => {
    mouth = new Mouth(transport);
    return mouth;
  },
});
if (!(node instanceof MemberNode)) throw new Error('a liar must be a member');
const stop = () => {
  node.stop().then(
    () => end(0),
    () => end(1),
  );
};
process.on('SIGTERM', stop);
process.stdin.resume().on('end', stop).on('error', stop);
// Its network's epoch never ends, so only a fatal error ends the node.
await node.done;
end(1);
