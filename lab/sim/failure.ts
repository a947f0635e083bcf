// The names of the checks, and the error that a failed check throws. `fail` throws in the middle of an event, so the
// run stops at the first violation, and run.ts reports that virtual time.
//
// The name identifies a failure: shrink.ts keeps a shorter run only if the same check fails, and the tests of planted
// bugs name the check that must catch each bug.

/** The properties that must hold. T is the view timeout, and docs/reference/progress.md numbers the bounds. */
export const CHECKS = [
  // All honest replicas, across restarts, decide one block at each height.
  'one-block-per-height',
  // No bundle is in two blocks.
  'exactly-once',
  // A session's bundles are ordered in sequence, without a gap, and before they expire by height or by time.
  'session-order',
  // Every replica delivers the heights one after the other.
  'in-order',
  // In all sent messages, no honest key signed two things at one (view, height, phase), checkpoint, view-change or
  // new-view.
  'one-vote-per-position',
  // No honest core refuses an honest replica's message with a code that carries a penalty.
  'honest-is-not-refused',
  // A replica that asked for a view never votes below it, also after a restart; between restarts its reported view only
  // rises.
  'views-never-run-back',
  // A view-change shows the certificate of the highest block that its sender committed to, or a later one.
  'lock-is-kept',
  // No honest replica votes against the base of a view, as recomputed from its new-view.
  'base-is-kept',
  // Every vote, view-change, answer and readmission of an honest PBFT replica meets the conditions of the proved model
  // (docs/explain/proof.md).
  'step-of-the-model',
  // A third party can verify every certificate that an honest replica sends, stores or decides by.
  'certificates-verify',
  // Two certificates for one position are for one block.
  'one-certificate-per-position',
  // Mempools, inboxes, blocks in flight, undecided and decided blocks on disk and the marks of the guard stay within
  // their bounds.
  'within-bounds',
  // A bundle that was acknowledged to a client is in the chain, and stays there.
  'acknowledged-stays',
  // A read point covers every height that any replica had decided before the request, and the answering replica has
  // decided it; under PBFT the highest answer of every quorum does, whatever the liars sign; with leases, clocks drift
  // by at most 5%.
  'reads-linearizable',
  // A bundle is ordered after all that was acknowledged before its first submission. With the previous check, the
  // clients' history is linearizable (Herlihy and Wing 1990).
  'writes-linearizable',
  // When a pledge is sent, or a core counts its own, the log and the guard durably hold what it promises. No log ends
  // below a write that a signature depends on, or has dropped its journal there.
  'durable-before-spoken',
  // No honest core throws.
  'no-invariant-breaks',
  // A healed quorum orders everything within 300 simulated seconds.
  'everything-is-ordered',
  // A quarantine of a healed replica ends within 300 simulated seconds; in half of the runs the chain is quiet
  // (REC-13).
  'readmitted',
  // When a quarantine ends, the replica's abstention covers every height and view that its key ever signed, except a
  // view-change for the next view. Its bound is never below the start of its epoch.
  'readmitted-above-votes',
  // Within another 60 seconds, all members of that quorum have the same head.
  'heads-agree',
  // From the tenth block after the faults end, each honest member decides its oldest orderable bundle within bound 1.
  'nobody-waits-long',
  // If a primary holds bundles back, each member keeps bounds 2 to 4.
  'nobody-is-slowed',
  // Bound 5 holds from the moment the faults end, also while a faulty member has slow links.
  'standstill-ends',
  // `step-of-the-model` leaves out only replicas that a planned fault has made faulty.
  'only-the-faulty-are-exempt',
  // No replica keeps reporting a healed replica as silent; if one withholds its votes, all others report it within 30
  // seconds.
  'silence-is-known',
  // From the tenth block after recovery, 40 blocks follow without a pause of more than 8 T; with one faulty member 12
  // T, with two 20 T.
  'keeps-ordering',
  // A verifier that knows an epoch's end accepts its real blocks with their inclusion proofs, and no other block signed
  // with its keys.
  'old-keys-prove-nothing',
  // A client with only the genesis document accepts each honest log: its links, certificates, epochs, limits,
  // signatures and grants. In the run of a seed, this includes the blocks that retention has deleted.
  'logs-verify',
  // In one run out of ten: after the same writes and crashes, the real log starts, and answers every read as the
  // simulated one did.
  'real-log-agrees',
  // PBFT goes on after all logs have lost different writes at once; the real log finds and replaces damaged blocks, and
  // a rebuilt log has exactly its old promises or none.
  'damage-heals',
  // An honest node still has every decided block that it ever wrote and that its retention covers.
  'retention-is-kept',
  // An honest node serves every block that it keeps, with a proof that fits, despite a truthful liar
  // (faults/truthful-liar.ts); an auxiliary serves no checkpoint without its block.
  'blocks-are-served',
  // A member that was stopped comes within one window of the head while clients go on, 30 seconds after the next block
  // at the latest.
  'member-returns',
  // A client with a new key is served within 300 seconds and 600 blocks, also after a stranger has filled the table of
  // sessions.
  'newcomer-is-served',
  // A change, grant, revocation or member's own transaction is signed once, and decided within the same bounds; only an
  // epoch that several operators began voids a change.
  'signed-is-ordered',
  // On a permissioned chain, no bundle is decided whose client had no grant after the block before, unless the client
  // is a member that is not suspended; and no grant runs twice.
  'only-granted-write',
  // A verifier that knows the epochs of two certified states accepts both only if one descends from the other (SIGN-1).
  'one-certified-history',
  // After the faults of a hosted application (trials/ledger.ts), a patch and a rebuild lead to a new certified state.
  'certified-again',
  // Each decided PBFT block is within its epoch's limits, and its bundles, changes and grants have the necessary
  // signatures; the check (checks/authority-checks.ts) shares only decoders with the replicas.
  'blocks-are-authorised',
  // A member reports a batch, or has it in a lane, only if its owner has sent it or f+1 members have lately reported
  // it; replays take no room and get no acknowledgement, and no batch is due again after its turn (LANE-11).
  'replay-changes-nothing',
  // The decoder or the verifier refuses each message in which the counterfeiter (faults/counterfeiter/counterfeiter.ts)
  // has forged a proof.
  'forgeries-are-refused',
  // While the network is timely, an honest member passes a batch first only if each honest peer has that batch, or gets
  // it within T (LANE-5).
  'passes-are-true',
  // A signed change that every honest member has accepted is decided within bound 1, whatever the lanes lose (LANE-14).
  'change-needs-no-lane',
  // Bound 6 holds while f members suspect every primary.
  'honest-primary-stays',
  // Each node serves its users while other users keep one node busy, or all nodes.
  'nobody-starves',
  // Each healthy node serves its users while one member has a hung disk, or loses its large packets.
  'sick-member-is-survived',
  // After a last fault, each node serves a user although nobody else writes.
  'quiet-node-serves',
  // After a recovery, no core takes a vote or any other message for its epoch number from a member of the other history
  // (REC-42).
  'histories-stay-apart',
  // The plan of a recovery names each decided block that the recovered chain lacks, or that no log holds or has pruned
  // (REC-45).
  'losses-are-named',
  // A healed, recovered network serves its users, takes its absent members back and reaches one head, each within 120
  // seconds; an application could reach the base (REC-44).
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
