// Counts the requests of one client connection, from their arrival to their result. The diagnosis reads from these
// counts whether the node's users are served (telemetry/service-meter.ts).

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { BundleAdmission } from '../../protocol/wire/client-messages.ts';
import type { RequestKind } from '../inspect/why/service.ts';
import { type OpenRequest, SERVED, WITHDRAWN } from '../telemetry/service-meter.ts';
import type { GatewayParts } from './gateway-parts.ts';
import type { DecidedBundle } from './receipt-maker.ts';

/** These refusals only steer a client's session. */
const NO_FAILURE = /^(sequence-|expired|client-quota)/;
export class RequestCounter {
  readonly #gateway: GatewayParts;
  /** The open submissions by digest. Those of a stranger do not count. */
  readonly #meteredRequests = new Map<string, OpenRequest | undefined>();

  constructor(gateway: GatewayParts) {
    this.#gateway = gateway;
  }

  /** Counts a request, unless a stranger makes it. */
  beginRequest(kind: RequestKind, clientKey: Bytes): OpenRequest | undefined {
    const { budget, replica, service, ownKeys } = this.#gateway;
    const key = toHex(clientKey);
    const grant = replica.grantOf(clientKey);

    // Reads do not count as own, because `clients` also admits the observers of other parties [WHY-31].
    if (kind === 'receipt' && ownKeys?.has(key))
      return service?.beginRequest({ name: grant?.name || key.slice(0, 12) }, kind);

    const isAdmitted = grant || budget.isNamedInConfig(clientKey) || replica.document.issuers === undefined;
    return isAdmitted ? service?.beginRequest('guest', kind) : undefined;
  }

  /** Counts a submission, unless it is open already. */
  beginSubmission(key: string, clientKey: Bytes): void {
    if (!this.#meteredRequests.has(key)) this.#meteredRequests.set(key, this.beginRequest('receipt', clientKey));
  }

  /** Counts the refusal if a stranger has made the submission, which therefore has no open request. */
  countRefusalOfStranger(key: string, code: string): void {
    if (this.#meteredRequests.get(key) === undefined) this.#gateway.service?.recordRefusal(code);
  }

  endSubmission(key: string, result: string): void {
    this.#meteredRequests.get(key)?.end(result);
    this.#meteredRequests.delete(key);
  }

  endWithReceipt(key: string, delivered: DecidedBundle): void {
    const request = this.#meteredRequests.get(key);
    if (request) this.#gateway.app?.countOutcome(request, delivered);
    this.endSubmission(key, SERVED);
  }

  endWithAdmission(key: string, code: BundleAdmission['code']): void {
    this.endSubmission(key, NO_FAILURE.test(code) ? WITHDRAWN : code);
  }

  /** Ends all open submissions, because the connection has closed. */
  withdrawSubmissions(): void {
    for (const key of this.#meteredRequests.keys()) this.endSubmission(key, WITHDRAWN);
  }
}
