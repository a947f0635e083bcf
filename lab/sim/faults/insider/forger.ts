// Makes the insider's transactions and blocks: changes of the epoch, grants, and bundles at the limits.
//
// Each is drawn from independent choices: the epoch that it names, its content, its signers, and the quality of their
// signatures. So most are invalid now for exactly one or two reasons, and some become valid in a later epoch, except
// for their signatures. The forger has the member's replica key and its first operator key, and no other key.

import { type Bytes, equalBytes } from '../../../../crypto/bytes.ts';
import { Frontier, leafHash } from '../../../../crypto/merkle.ts';
import { native } from '../../../../crypto/native.ts';
import type { SimulationKey } from '../../../../keys/simulation-key.ts';
import { asEpoch, asHash, asHeight, asWallTime, type Hash } from '../../../../protocol/base/types.ts';
import { type Block, blockHash, encodeHeader, logLeafData, NO_HANDOVER } from '../../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../../protocol/chain/bundle.ts';
import { parameterNames } from '../../../../protocol/chain/genesis.ts';
import { encodeGrant, type GrantChange, grantChangeIn, NO_END } from '../../../../protocol/chain/grant.ts';
import { bodyMarks } from '../../../../protocol/chain/transaction-tree.ts';
import {
  type Change,
  type Control,
  controlSigningBytes,
  decodeControl,
  decodeControlBody,
  encodeControl,
  encodeControlBody,
  joinSigningBytes,
} from '../../../../protocol/epoch/control.ts';
import { type EpochDocument, lastAgreedEpoch, signaturesNeeded } from '../../../../protocol/epoch/document.ts';
import { encodeHandover } from '../../../../protocol/epoch/handover.ts';
import { judgeControl } from '../../../../protocol/epoch/successor.ts';
import type { PbftState } from '../../../../protocol/pbft/state.ts';
import type { Random } from '../../random.ts';
import { SimClient, validForIn } from '../../users/clients.ts';
import type { Cluster } from '../../world/cluster.ts';
import { keyPair, standInKey } from '../../world/signatures.ts';
import { splicePayload, spliceRecord } from './splice.ts';

const { sha256 } = native;

/** The decided changes that are remembered, and as many grants. */
const REMEMBERED_MAX = 64;
/** A transaction has at most so many bytes, whatever the limit. Larger ones would take most of a run's time. */
const LIMIT_BYTES_MAX = 70_000;
/** The properties in which a bundle may be at a limit. One that is listed twice is drawn twice as often. */
const LIMITS = ['transactions', 'transactions', 'bytes', 'bytes', 'horizon', 'sequence', 'signature'] as const;
const NO_SIGNATURE = new Uint8Array(64);

export class Forger {
  readonly #cluster: Cluster;
  readonly #node: number;
  readonly #random: Random;
  readonly #controls: { readonly control: Control; readonly transaction: Bytes }[] = [];
  readonly #grants: { readonly grant: GrantChange; readonly transaction: Bytes }[] = [];
  /** The log tree of the decided blocks, by height. */
  readonly #frontiers = [Frontier.empty(sha256)];
  #sessions = 0;
  #keys = 0;

  constructor(cluster: Cluster, node: number, random: Random) {
    this.#cluster = cluster;
    this.#node = node;
    this.#random = random;
  }

  /** Remembers the changes and grants of a decided block. */
  remember({ bundles }: Block): void {
    for (const bundle of bundles) {
      const transaction = bundle.transactions[0]!; // no bundle is empty
      const control = decodeControl(sha256, transaction);
      const grant = grantChangeIn(bundle);
      if ('body' in control && this.#controls.push({ control, transaction }) > REMEMBERED_MAX) this.#controls.shift();
      if (grant !== null && this.#grants.push({ grant, transaction }) > REMEMBERED_MAX) this.#grants.shift();
    }
  }

  // ---- bundles ------------------------------------------------------------------------------------------------------

  /** Returns a bundle with a drawn change or grant, or a bundle at a limit. */
  drawBundle(s: PbftState): SignedBundle {
    const random = this.#random;
    const hasIssuers = s.chainState.document.issuers !== undefined;
    if (random.chance(0.3)) return this.#drawAtLimit(s);

    const transaction = random.chance(hasIssuers ? 0.4 : 0.05) ? this.#drawGrant(s) : this.#drawControl(s);
    const company = random.chance(0.05) ? [Uint8Array.of(1)] : [];
    return this.#wrap([transaction, ...company]);
  }

  /** Returns small valid bundles of one new session. */
  makeFillers(count: number): SignedBundle[] {
    const client = this.#openSession(this.#cluster.keyOf(this.#node));
    return Array.from({ length: count }, () => client.bundle([Uint8Array.of(1)], { validUntil: this.#validUntil }));
  }

  /** Returns a bundle that just meets one limit or just breaks it, or whose client's signature is false. */
  #drawAtLimit(s: PbftState): SignedBundle {
    const random = this.#random;
    const { bundleTransactionsMax, transactionBytesMax, validUntilHorizon } = s.parameters;
    const excess = random.between(0, 1);
    const tiny = Uint8Array.of(1);

    switch (random.pick(LIMITS)) {
      case 'transactions':
        return this.#wrap(Array(bundleTransactionsMax + excess).fill(tiny));
      case 'bytes':
        return this.#wrap([new Uint8Array(Math.min(LIMIT_BYTES_MAX, transactionBytesMax + excess))]);
      case 'horizon':
        return this.#wrap([tiny], { validUntil: s.chainState.height + random.pick([0, 1, validUntilHorizon + 9]) });
      case 'sequence':
        return this.#wrap([tiny], { sequence: 1 + excess });
      case 'signature':
        return { ...this.#wrap([tiny]), signature: this.#drawFalseSignature() };
    }
  }

  /** Signs a bundle as the member, which may write on a permissioned chain, or as a stranger, which may not. */
  #wrap(transactions: readonly Bytes[], options: { validUntil?: number; sequence?: number } = {}): SignedBundle {
    const key = this.#random.chance(0.7) ? this.#cluster.keyOf(this.#node) : this.#keyNamed('stranger');
    return this.#openSession(key).bundle(transactions, { validUntil: this.#validUntil, ...options });
  }

  #openSession(key: SimulationKey): SimClient {
    this.#sessions += 1;
    return new SimClient(this.#cluster.genesis, '', this.#sessions, key);
  }

  get #validUntil(): number {
    return this.#cluster.chain.size + validForIn(this.#cluster.genesis);
  }

  // ---- changes ------------------------------------------------------------------------------------------------------

  /** [EPO-3] Returns a correctly signed change that the member's operator may make alone. Null without operators. */
  makeOwnChange(s: PbftState): SignedBundle | null {
    const operator = this.#cluster.operators[this.#node];
    if (operator === undefined) return null;

    const { document } = s.chainState;
    const name = `node-${this.#node}`;
    const joining = this.#random.chance(0.15) ? [this.#makeReplicaKey()] : [];
    const rekeys = joining.map(({ publicKey }) => ({ change: 'replace-replica-key', name, publicKey }) as const);
    const move = { change: 'change-address', name, address: `ws://insider:${1 + document.epoch}` } as const;
    const payload = this.#encodeBody(document, rekeys.length > 0 ? rekeys : [move]);
    return this.#wrap([this.#signControl(payload, [operator.publicKey], joining)]);
  }

  #drawControl(s: PbftState): Bytes {
    const random = this.#random;
    const { document } = s.chainState;
    const earlier = this.#controls.length > 0 && random.chance(0.3) ? random.pick(this.#controls) : null;
    if (earlier !== null && random.chance(0.3)) return earlier.transaction;

    const joining = random.chance(0.15) ? [this.#makeReplicaKey()] : [];
    const changes = earlier?.control.body.changes ?? this.#drawChanges(document, joining[0]);
    const payload = this.#maybeSplice(this.#encodeBody(this.#drawEpoch(s), changes));
    // The operators' true signatures, on a body that they have not signed.
    if (earlier !== null && random.chance(0.5)) return encodeControl({ ...earlier.control, payload });
    return this.#signControl(payload, this.#drawSigners(document), joining);
  }

  #encodeBody({ epoch, hash }: Pick<EpochDocument, 'epoch' | 'hash'>, changes: readonly Change[]): Bytes {
    const { chainId } = this.#cluster.genesis;
    return encodeControlBody({ chainId, epoch, epochHash: hash, validUntil: asHeight(this.#validUntil), changes });
  }

  /** Sometimes returns the body with fields of earlier changes, if the result is well formed. */
  #maybeSplice(payload: Bytes): Bytes {
    const random = this.#random;
    if (random.chance(0.8)) return payload;

    const donor = () => (this.#controls.length > 0 ? random.pick(this.#controls).control.payload : payload);
    const spliced = splicePayload(payload, { ofSameKind: donor, ofAnyKind: donor }, random);
    return 'refused' in decodeControlBody(spliced) ? payload : spliced;
  }

  /**
   * Draws a past, present or future epoch. The next epoch's hash is known once this epoch's last block is proposed.
   * Otherwise the hash of a future epoch is a guess.
   */
  #drawEpoch({ chainState: { document }, chain }: PbftState): Pick<EpochDocument, 'epoch' | 'hash'> {
    const random = this.#random;
    const next = chain.at(-1)?.next;
    if (next != null && random.chance(0.6)) return next;
    if (random.chance(0.3)) return document;

    const epoch = asEpoch(Math.max(0, document.epoch + random.pick([-2, -1, 0, 0, 0, 1, 1, 2])));
    const known = this.#cluster.epochs.contextOf(epoch)?.document;
    if (known !== undefined && random.chance(0.6)) return known;
    return { epoch, hash: random.pick([document.hash, lastAgreedEpoch(document).hash, document.start.hash]) };
  }

  #drawChanges({ members, parameters }: EpochDocument, joining: SimulationKey | undefined): Change[] {
    const random = this.#random;
    const { name } = random.pick(members);
    const { publicKey: key } = this.#keyNamed(`operator-${random.between(0, 3)}`);
    if (joining !== undefined) {
      const { publicKey } = joining;
      const newcomer = { name: 'accomplice', publicKey, operatorKey: key, address: null };
      return [
        random.pick<Change>([
          { change: 'replace-replica-key', name, publicKey },
          { change: 'add-member', ...newcomer },
        ]),
      ];
    }

    const parameter = random.pick(parameterNames);
    const move: Change = { change: 'change-address', name, address: `ws://elsewhere:${random.between(1, 9_999)}` };
    const change = random.pick<Change>([
      move,
      { change: 'replace-operator-key', name, operatorKey: key },
      { change: 'remove-member', name },
      { change: 'suspend-member', name },
      { change: 'set-issuers', issuers: [key] },
      { change: 'set-parameter', parameter, value: parameters[parameter] + 1 },
      { change: 'set-policy', policy: { signatures: members.length } },
      { change: 'set-protocol', protocol: 'raft' },
    ]);
    // A change that its own operator may make alone can hide another one.
    return random.chance(0.25) ? [{ ...move, name: `node-${this.#node}` }, change] : [change];
  }

  /** Draws the keys that a change names as its signers: none, only the own one, too few, enough, or strangers. */
  #drawSigners(document: EpochDocument): Bytes[] {
    const random = this.#random;
    const operators = random.shuffled(
      document.members.flatMap(({ operatorKey }) => (operatorKey ? [operatorKey] : [])),
    );
    const own = this.#cluster.operators.slice(this.#node, this.#node + 1).map(({ publicKey }) => publicKey);
    const strangers = operators.map((_, i) => this.#keyNamed(`operator-${i}`).publicKey);
    const { need } = signaturesNeeded(document);
    const enough = operators.slice(0, need);
    return random.pick([[], own, own, enough.slice(1), enough, enough, enough, operators, operators, strangers]);
  }

  /** Returns the transaction. The signatures of the forger's own keys are true, and all others are false. */
  #signControl(payload: Bytes, signers: readonly Bytes[], joining: readonly SimulationKey[]): Bytes {
    const { genesis, chain } = this.#cluster;
    const digest = asHash(sha256(payload));
    const height = asHeight(chain.size);
    const signatures = signers.map((operatorKey) => ({
      operatorKey,
      signature: this.#signAs(operatorKey, controlSigningBytes(genesis.chainId, digest)),
    }));
    const joins = joining.map((key) => ({
      publicKey: key.publicKey,
      height,
      signature: key.sign(joinSigningBytes(genesis.chainId, digest, height)),
    }));
    return encodeControl({ payload, signatures, joins });
  }

  // ---- grants -------------------------------------------------------------------------------------------------------

  #drawGrant(s: PbftState): Bytes {
    const random = this.#random;
    const earlier = this.#grants.length > 0 ? random.pick(this.#grants) : null;
    if (earlier !== null && random.chance(0.3)) return earlier.transaction;

    const ownIssuer = this.#keyNamed('operator-0').publicKey;
    const fresh: GrantChange = {
      issuer: random.pick([ownIssuer, ...(s.chainState.document.issuers ?? [])]),
      epoch: this.#drawEpoch(s).epoch,
      serial: 1_000 + this.#sessions,
      client: this.#keyNamed('stranger').publicKey,
      share: random.between(0, 1),
      end: NO_END,
    };
    const spliced = earlier === null ? fresh : spliceRecord(fresh, earlier.grant, random);
    const grant = { ...spliced, share: Math.min(spliced.share, 0xff) };
    return encodeGrant(this.#cluster.genesis.chainId, grant, (bytes) => this.#signAs(grant.issuer, bytes));
  }

  // ---- blocks -------------------------------------------------------------------------------------------------------

  /**
   * Returns a block on top of the member's accepted chain, whose header is right for these bundles, valid or not.
   * Null if the member is ahead of all honest members.
   */
  makeBlock(s: PbftState, bundles: readonly SignedBundle[]): Block | null {
    const { document, head } = s.chainState;
    const last = s.chain.at(-1);
    const frontier = (last?.frontier ?? this.#frontierAt(head.header.height))?.clone();
    if (frontier === undefined) return null;

    const parent = last?.block ?? head;
    const { epoch, hash: memberSetHash } = last?.next ?? document;
    const marks = bodyMarks(sha256, bundles);
    const fields = {
      ...marks,
      chainId: document.chainId,
      epoch,
      height: asHeight(parent.header.height + 1),
      parent: parent.hash,
      time: asWallTime(Math.max(parent.header.time, this.#cluster.now)),
      proposer: s.self,
      transactionTotal: parent.header.transactionTotal + marks.transactionCount,
      memberSetHash,
      handoverHash: handoverHashOf(last?.next ?? document, bundles, parent.header.height + 1),
    };
    frontier.append(leafHash(sha256, logLeafData(fields)));

    const header = { ...fields, logRoot: asHash(frontier.root()) };
    const headerBytes = encodeHeader(header);
    return { header, headerBytes, hash: blockHash(sha256, headerBytes), bundles };
  }

  #frontierAt(height: number): Frontier | undefined {
    for (const header of this.#cluster.checks.headers.slice(this.#frontiers.length - 1, height)) {
      const frontier = this.#frontiers.at(-1)!.clone(); // never empty
      frontier.append(leafHash(sha256, logLeafData(header)));
      this.#frontiers.push(frontier);
    }
    return this.#frontiers[height];
  }

  // ---- keys ---------------------------------------------------------------------------------------------------------

  #keyNamed(name: string): SimulationKey {
    return (this.#cluster.crypto === native ? keyPair : standInKey)(`insider-${this.#node}-${name}`);
  }

  /** Returns an unused key, which the member's node takes if an epoch names it. */
  #makeReplicaKey(): SimulationKey {
    this.#keys += 1;
    const key = this.#keyNamed(`replica-${this.#keys}`);
    this.#cluster.epochs.bringKey(key);
    return key;
  }

  /** Returns the true signature if the forger has this key, and otherwise a false one. */
  #signAs(publicKey: Bytes, bytes: Bytes): Bytes {
    const { operators, latestEpoch } = this.#cluster;
    const strangers = latestEpoch.members.map(({ id }) => this.#keyNamed(`operator-${id}`));
    const own = [...operators.slice(this.#node, this.#node + 1), ...strangers];
    return own.find((key) => equalBytes(key.publicKey, publicKey))?.sign(bytes) ?? this.#drawFalseSignature(bytes);
  }

  /** Returns zeros, a signature of the wrong key, or an operator's signature of other bytes. */
  #drawFalseSignature(bytes: Bytes = NO_SIGNATURE): Bytes {
    const earlier = this.#controls.flatMap(({ control }) => control.signatures).at(-1)?.signature;
    return this.#random.pick([NO_SIGNATURE, this.#keyNamed('stranger').sign(bytes), earlier ?? NO_SIGNATURE]);
  }
}

/** [PRF-2] Returns the header's commitment to the next members, as if every operator had signed for this epoch. */
function handoverHashOf(document: EpochDocument, [first]: readonly SignedBundle[], height: number): Hash {
  const control = decodeControl(sha256, first?.transactions[0] ?? NO_SIGNATURE);
  if ('refused' in control) return NO_HANDOVER;

  const body = { ...control.body, epoch: document.epoch, epochHash: document.hash };
  const signatures = document.members.flatMap(({ operatorKey }) =>
    operatorKey === undefined ? [] : { operatorKey, signature: NO_SIGNATURE },
  );
  const next = judgeControl(document, { ...control, body, signatures }, null);
  if ('refused' in next) return NO_HANDOVER;
  return asHash(sha256(encodeHandover(document, { next, height: asHeight(height), isRecovery: false })));
}
