// The two version numbers that this build knows. docs/reference/compatibility.md says when each one rises.
//   wire   The kinds of messages. The two ends of a connection use the highest one that both know, so replicas can be
//          upgraded one at a time.
//   rules  What makes a block valid. All replicas must apply the same rules, so the epoch names them, and only an epoch
//          change raises them.
//
// The reasons for VER-1 to VER-8 (ADR 22):
//
// *A refusal comes after the whole handshake.* Anybody can replay an old hello, and could otherwise make `why` blame a
// member's version.
//
// *Unknown frames bring no penalty.* They cost no signature check, and the limits on a member's traffic still apply. A
// penalty would turn a small mistake in a release into an outage.
//
// *The members' statements are in the control transaction.* Voters hear different things from their peers, and must
// agree on the block. A running replica signs the statement, so it describes a build that really ran. A statement
// cannot be withdrawn; the operators' signatures remain the authority.
//
// *An old build accepts the block that leaves it behind.* If the build refused the block, it would blame an honest
// primary. For the same reason `set-rules` stands alone: every build can read the transaction, and can compute the next
// document.
//
// *The rules are the first field of the epoch's document.* So every build finds the number, whatever later rules add to
// the document.

const WIRE_MIN = 5;
const WIRE_MAX = 6;
/** The first wire format with the kinds for notices. It changes no other kind. */
const WIRE_OF_NOTICES = 6;
/** A genesis document with earlier rules is refused. The rules of later epochs only rise. */
export const RULES_MIN = 5;
const RULES_MAX = 6;

/** The description that a program gives of itself in its hello. */
export interface Build {
  /** The release, for people only. Empty for the SDK. */
  readonly version: string;
  readonly wireMin: number;
  readonly wireMax: number;
  /** The highest rules that the build knows. */
  readonly rules: number;
}

export const VERSION_PATTERN = /^[0-9A-Za-z.+-]{0,64}$/;

export const thisBuild: Build = { version: '', wireMin: WIRE_MIN, wireMax: WIRE_MAX, rules: RULES_MAX };

/** [VER-1] Returns the highest wire format that both builds speak, or null if there is none. */
export function commonWireVersion(a: Build, b: Build): number | null {
  const wire = Math.min(a.wireMax, b.wireMax);
  return wire >= Math.max(a.wireMin, b.wireMin) ? wire : null;
}

/** [VER-9] True if this build knows the kinds for notices. The client API of an older one would close the connection. */
export const hasNotices = ({ wireMax }: Build): boolean => wireMax >= WIRE_OF_NOTICES;
