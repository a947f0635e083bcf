// Assertions for invariants. They stay on in production, and a broken one always stops the replica (GEN-1). The
// protocols tolerate a replica that stops, but a replica that continues with a wrong state could break agreement.
//
// Never assert anything about a peer's input, or one faulty peer could stop every replica. Refuse such input with a
// code.

/** Thrown only for bugs and for more faults than the protocol tolerates, never because of one bad peer. */
export class InvariantViolation extends Error {
  override readonly name = 'InvariantViolation';
}

/** Pass an expensive message as a function: assertions stay on in production, and nearly always hold. */
export function assert(condition: boolean, invariant: string | (() => string)): asserts condition {
  if (!condition) throw new InvariantViolation(typeof invariant === 'string' ? invariant : invariant());
}

/** The arm of a switch that no value can reach; the compiler proves it. */
export function unreachable(value: never): never {
  throw new InvariantViolation(`unreachable: ${String(value)}`);
}
