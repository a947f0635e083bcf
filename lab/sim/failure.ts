// The names of the checks, and the error that a failed check throws. `fail` throws in the middle of an event, so the
// run stops at the first violation, and run.ts reports that virtual time.
//
// The name identifies a failure: shrink.ts keeps a shorter run only if the same check fails, and the tests of planted
// bugs name the check that must catch each bug.

/** Each is one property; docs/explain/simulator.md says what it means. */
export const CHECKS = [
  'one-block-per-height',
  'exactly-once',
  'session-order',
  'in-order',
  'one-vote-per-position',
  'honest-is-not-refused',
  'views-never-run-back',
  'lock-is-kept',
  'base-is-kept',
  'step-of-the-model',
  'certificates-verify',
  'one-certificate-per-position',
  'within-bounds',
  'acknowledged-stays',
  'reads-linearizable',
  'writes-linearizable',
  'durable-before-spoken',
  'no-invariant-breaks',
  'everything-is-ordered',
  'readmitted',
  'readmitted-above-votes',
  'heads-agree',
  'nobody-waits-long',
  'nobody-is-slowed',
  'standstill-ends',
  'only-the-faulty-are-exempt',
  'silence-is-known',
  'keeps-ordering',
  'old-keys-prove-nothing',
  'logs-verify',
  'real-log-agrees',
  'damage-heals',
  'retention-is-kept',
  'blocks-are-served',
  'member-returns',
  'newcomer-is-served',
  'signed-is-ordered',
  'only-granted-write',
  'one-certified-history',
  'certified-again',
  'blocks-are-authorised',
  'replay-changes-nothing',
  'forgeries-are-refused',
  'passes-are-true',
  'change-needs-no-lane',
  'honest-primary-stays',
  'nobody-starves',
  'sick-member-is-survived',
  'quiet-node-serves',
  'histories-stay-apart',
  'losses-are-named',
  'recovered-chain-orders',
] as const;
export type CheckName = (typeof CHECKS)[number];

/** A property that does not hold. */
export class CheckFailure extends Error {
  override readonly name = 'CheckFailure';
  readonly check: CheckName;

  constructor(check: CheckName, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.check = check;
  }
}

export function fail(check: CheckName, message: string, cause?: unknown): never {
  throw new CheckFailure(check, message, cause);
}
