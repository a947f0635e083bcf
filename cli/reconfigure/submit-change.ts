// `synod change submit`: gives a signed change to every member that this host can reach, and waits for its result.
//
// One member is not enough. A faulty member may drop the change, for example its own removal, and a busy member's lane
// may be slow. If every honest member has the change, every lane offers it, and a primary that leaves it out is
// replaced. So the command uses both APIs at the same time:
//   - The client API of all members. That API takes a change from anybody, so the operator needs no key and no token.
//   - The known HTTP APIs, such as that of the folder's node. They also work if this host cannot reach the members.
//
// A change runs at most once (EPO-34), so its copies are harmless. The command reports success only from a verified
// epoch proof. One node's refusal may be a lie, so the command gives up early only if it has a second reason.
// If the command ends in any other way after it has sent the change, it says that the change may still take effect.

import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, ClientError } from '../../client/index.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { missingRecoveryError } from '../../client/net/named-recoveries.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { assert } from '../../protocol/base/assert.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { epochMismatch } from '../../protocol/epoch/successor.ts';
import {
  type Control,
  decodeControl,
  decodeEpochProof,
  type EpochChain,
  type EpochDocument,
  encodeControl,
  isControlValid,
} from '../../protocol/verify/verify.ts';
import { openClient } from '../shared/clients.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { accessProblemTexts } from '../shared/http-problems.ts';
import type { Network } from '../shared/network.ts';
import type { NodeApi } from '../shared/node-api.ts';
import { printNotice } from '../shared/output.ts';
import { fetchEpochs, lacksRecovery } from '../shared/replica-epochs.ts';
import { describeLoneLimit } from './epoch-plan.ts';

const POLL_MS = 20;
/** The pause before the command asks and posts again. */
const RETRY_MS = 200;
const RECONNECT_MS = 2_000;
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
const MAY_TAKE_EFFECT = 'the change was sent, and may still take effect; `synod change list` will show that';

/**
 * Returns the epoch that the change has begun.
 * @throws CommandError control-overtaken, control-undone, control-unauthorised or control-not-decided;
 *   usage if no API takes the change
 * @throws ClientError if no HTTP API is known, and too few members answer
 */
export async function submitChange(control: Control, network: Network, timeoutMs: number): Promise<EpochDocument> {
  const closing = new AbortController();
  const interruption = deferred<never>();
  const interrupt = () => interruption.reject(new CommandError({ code: 'interrupted', sentence: 'interrupted' }));
  for (const signal of SIGNALS) process.once(signal, interrupt);

  const byUrl = new Map(network.endpoints.flatMap(({ api }) => (api === null ? [] : [[api.url, api]])));
  const apis = [...byUrl.values()].map((api) => new HttpSubmission(api, control, network, closing.signal));
  const members = new MemberSubmission(encodeControl(control), network, closing.signal);

  try {
    if (apis.length === 0) await Promise.race([members.connected, interruption.promise]);
    else members.keepConnecting();
    const submissions = { apis, members, network, signal: closing.signal };
    return await Promise.race([awaitResult(control, submissions, performance.now() + timeoutMs), interruption.promise]);
  } catch (error) {
    const statesResult = error instanceof CommandError && error.code.startsWith('control-');
    const isSent = members.isSent || apis.some((api) => api.isSent);
    if (!statesResult) printNotice(isSent ? MAY_TAKE_EFFECT : 'the change was not sent');
    throw error;
  } finally {
    for (const signal of SIGNALS) process.off(signal, interrupt);
    closing.abort();
  }
}

interface Submissions {
  readonly apis: readonly HttpSubmission[];
  readonly members: MemberSubmission;
  readonly network: Network;
  readonly signal: AbortSignal;
}

/** Watches the submissions, which run by themselves. So a slow node delays neither the others nor the deadline. */
async function awaitResult(control: Control, submissions: Submissions, deadline: number): Promise<EpochDocument> {
  const { apis, members, signal } = submissions;
  let provedAt: number | null = null;

  for (; ; await sleep(POLL_MS, undefined, { signal })) {
    const now = performance.now();
    const answers = apis.map((api) => api.lastAnswer());
    const shown = answers.find(({ began }) => began !== undefined)?.began;
    if (shown !== undefined) return shown;

    // The operator's next command may ask the same HTTP API, so that node gets a moment to enter the epoch too.
    const proved = members.epochs && findEpochBegunBy(members.epochs, control);
    if (proved !== undefined) {
      provedAt ??= now;
      const isApiAlive = answers.some(({ kind }) => kind !== 'silent');
      if (!isApiAlive || now > Math.min(deadline, provedAt + FIRST_ANSWER_MS)) return proved;
      continue;
    }

    throwIfRefusedOrDenied(answers, submissions);
    if (now > deadline) throw notDecidedError(answers.find(({ kind }) => kind !== 'silent')?.message ?? members.status);
  }
}

/** Throws if the change is refused on more than one node's word, or if no API takes a change from this host. */
function throwIfRefusedOrDenied(answers: readonly HttpAnswer[], { members, network }: Submissions): void {
  const refusals = answers.filter(({ kind }) => kind === 'refused' || kind === 'invalid');
  const isRefusalConfirmed =
    refusals.some(({ kind }) => kind === 'invalid') ||
    refusals.length >= quorumsOf(network.epochs.last).oneHonest ||
    members.hasRefused ||
    (members.isUnreachable && refusals.length === answers.length);
  if (refusals[0] !== undefined && isRefusalConfirmed) throw notDecidedError(refusals[0].message);

  const isLockedOut = members.isUnreachable && answers.every(({ kind }) => kind === 'denied');
  if (answers[0] !== undefined && isLockedOut)
    throw usageError(answers[0].message, 'A change needs the role submit at one member.');
}

/** Keeps a change submitted at the members' client API. The SDK sends a change to every connected member. */
class MemberSubmission {
  /** Rejects if too few members answer. */
  readonly connected: Promise<void>;
  /** Words for the operator, if the time runs out. */
  status = 'no replica answers';
  isUnreachable = false;
  isSent = false;
  /** True if the SDK has found the change invalid, at the members' certified height. */
  hasRefused = false;
  readonly #transaction: Bytes;
  readonly #network: Network;
  readonly #signal: AbortSignal;
  #client: Client | null = null;

  constructor(transaction: Bytes, network: Network, signal: AbortSignal) {
    this.#signal = signal;
    this.#transaction = transaction;
    this.#network = network;
    this.connected = this.#connect();
  }

  /** If the first connection fails, says so, and tries again until the signal aborts. */
  keepConnecting(): void {
    const signal = this.#signal;
    const retry = async () => {
      if (signal.aborted) return;
      if (!this.isUnreachable)
        printNotice('too few members answer at their own ports, so only the HTTP APIs get the change');
      this.isUnreachable = true;
      await sleep(RECONNECT_MS, undefined, { signal })
        .then(() => this.#connect())
        .catch(retry);
    };
    this.connected.catch(retry);
  }

  /** The epochs that the members have proved. Undefined before the connection. */
  get epochs(): EpochChain | undefined {
    return this.#client?.epochs;
  }

  async #connect(): Promise<void> {
    const signal = this.#signal;
    // A slow HTTP API must not delay the first attempt. A retry asks those APIs for members that have come or moved.
    const network = this.isUnreachable ? this.#network : { ...this.#network, endpoints: [] };
    this.#client = await openClient({ network, key: SecretKey.generate(), signal });
    this.isUnreachable = false;
    this.#submit(this.#client);
  }

  #submit(client: Client): void {
    this.status = 'not decided yet';
    this.isSent = true;
    client.submit(this.#transaction).catch((error: Error) => {
      const code = error instanceof ClientError ? error.code : null;
      this.status = error.message;
      this.hasRefused = code === 'control-refused';
      // The bundle is valid for only a few blocks, and the change may be valid for more.
      if (code === 'expired') this.#submit(client);
    });
  }
}

interface HttpAnswer {
  /**
   * `refused`: the node says that the change cannot end its epoch. `invalid`: this host has checked that too.
   * `denied`: this host may not submit there.
   */
  readonly kind: 'decided' | 'open' | 'refused' | 'invalid' | 'denied' | 'silent';
  readonly message: string;
  readonly began?: EpochDocument;
}

/** Posts a change to one HTTP API again and again, until that node shows its result or the signal aborts. */
class HttpSubmission {
  #answer: HttpAnswer = { kind: 'silent', message: '' };
  #error: unknown = null;
  #hasPosted = false;

  constructor(api: NodeApi, control: Control, network: Network, signal: AbortSignal) {
    const postUntilDecided = async () => {
      while (this.#answer.kind !== 'decided') {
        this.#answer = await postChange(api, control, network, signal, () => (this.#hasPosted = true));
        await sleep(RETRY_MS, undefined, { signal });
      }
    };
    postUntilDecided().catch((error: unknown) => {
      this.#error = error;
    });
  }

  /** True if the node may have the change. */
  get isSent(): boolean {
    return this.#hasPosted && this.#answer.kind !== 'denied';
  }

  /** @throws CommandError control-overtaken, or HistoryError rules-unknown, if the node's epoch proofs show that */
  lastAnswer(): HttpAnswer {
    if (this.#error !== null) throw this.#error;
    return this.#answer;
  }
}

/** Posts the change once, unless the node's epochs already show its result. */
async function postChange(
  api: NodeApi,
  control: Control,
  { genesis }: Network,
  signal: AbortSignal,
  onPost: () => void,
): Promise<HttpAnswer> {
  const before = await fetchEpochs(api, genesis, FIRST_ANSWER_MS, signal);
  // [REC-49] The history that a recovery has ended must neither get the change, nor report it as decided.
  if (before !== null && lacksRecovery(before)) return { kind: 'open', message: missingRecoveryError(before).message };
  const began = before === null ? undefined : findEpochBegunBy(before, control);
  if (began !== undefined) return { kind: 'decided', message: '', began };

  const transaction = encodeControl(control);
  onPost();
  const answer = await api.postTransaction(transaction, FIRST_ANSWER_MS, signal);
  if (answer === null) return { kind: 'silent', message: '' };
  if (answer.code === null) return { kind: 'open', message: 'accepted, but not decided yet' };
  const denial = accessProblemTexts.get(answer.code);
  if (denial !== undefined) return { kind: 'denied', message: `${api.url}: ${denial}` };

  const message = `${answer.message} [${answer.code}]`;
  if (answer.code !== 'control-refused') return { kind: 'open', message };

  // A refusal counts only if the node was in one epoch both before and after the request.
  const after = await fetchEpochs(api, genesis, FIRST_ANSWER_MS, signal);
  const isSameEpoch = after !== null && after.last.epoch === before?.last.epoch;
  if (!isSameEpoch || after.last.epoch < control.body.epoch) return { kind: 'open', message };

  const isValid = isControlValid({ transactions: [transaction] }, native, after.last);
  return { kind: isValid ? 'refused' : 'invalid', message };
}

/**
 * Returns the epoch that this change began, or undefined if the change is still open.
 * Throws if another change has voided or undone it, or if its operator may no longer sign it alone.
 */
function findEpochBegunBy(epochs: EpochChain, control: Control): EpochDocument | undefined {
  for (const next of epochs.documents.slice(control.body.epoch + 1)) {
    const proof = decodeEpochProof(native.sha256, epochs.proofs[next.epoch - 1]!); // every later epoch has its proof
    const end = 'refused' in proof ? proof : decodeControl(native.sha256, proof.control);
    assert(!('refused' in end), 'a proof that was checked holds');
    if (equalBytes(end.digest, control.digest)) {
      requireNotUndone(epochs.documents[next.epoch - 1]!, next, epochs.last);
      return next;
    }
    if (epochMismatch(next, control, null) === null) continue; // EPO-34
    throw new CommandError({
      code: 'control-overtaken',
      sentence: `another change ended epoch ${next.epoch - 1}, at height ${next.start.height}: ${end.body.changes.map(describeChange).join('; ')}`,
      remedy: `This change is obsolete: create it again for epoch ${epochs.last.epoch}, the present one, and have it signed again.`,
    });
  }

  // The limit lasts until the next agreed epoch, which voids the change. So waiting cannot help (EPO-39).
  const isOpen = epochMismatch(epochs.last, control, null) === null;
  const loneLimit = isOpen ? describeLoneLimit(epochs.last, control) : null;
  if (loneLimit !== null)
    throw new CommandError({
      refused: 'control-unauthorised',
      sentence: loneLimit,
      remedy: 'Give the file to the other operators for `synod change sign`, and submit it again.',
    });
  return undefined;
}

/** Throws if a setting that the change has made is gone in the last epoch, or if one that it has ended is back. */
function requireNotUndone(ended: EpochDocument, began: EpochDocument, last: EpochDocument): void {
  const before = listSettings(ended);
  const after = listSettings(began);
  const now = listSettings(last);
  const isChanged = (setting: string) => before.includes(setting) !== after.includes(setting);
  const undone = [...before, ...after].find((each) => isChanged(each) && now.includes(each) !== after.includes(each));
  if (undone === undefined) return;

  throw new CommandError({
    code: 'control-undone',
    sentence: `the change began epoch ${began.epoch}, but a later one has undone it: "${undone}" ${now.includes(undone) ? 'holds again' : 'no longer holds'} in epoch ${last.epoch}`,
    remedy: 'A file takes effect only once. To repeat the change, draft it again, and have it signed again.',
  });
}

const listSettings = ({ members, issuers = [], parameters, policy, protocol, app }: EpochDocument): string[] => [
  ...members.flatMap(({ name, publicKey, operatorKey, address, isSuspended }) => [
    `${name} is a member`,
    `${name} has the replica key ${toHex(publicKey)}`,
    ...(operatorKey === undefined ? [] : [`${name} has the operator key ${toHex(operatorKey)}`]),
    ...(address === undefined ? [] : [`${name} has the address ${address}`]),
    ...(isSuspended ? [`${name} is suspended`] : []),
  ]),
  ...issuers.map((issuer) => `${toHex(issuer)} is an issuer`),
  ...(issuers.length === 0 ? ['the chain is open'] : []),
  ...Object.entries(parameters).map(([name, value]) => `${name} is ${value}`),
  `the policy is ${policy.signatures}`,
  `the protocol is ${protocol}`,
  ...(app === undefined ? [] : [describeChange({ change: 'set-app', app, from: null })]),
];

const notDecidedError = (reason: string): CommandError =>
  new CommandError({
    code: 'control-not-decided',
    sentence: `the epoch has not ended: ${reason}`,
    remedy: [
      '`synod change show` says what would be refused. A valid change may still be decided until its last height.',
      'Submitting the same file again is harmless, and tells you the result.',
    ],
  });
