// The model of chained PBFT in one epoch, and its invariant. docs/explain/proof.md explains how to read it, and
// docs/reference/spec.md has the rules. A `Member` is an honest member. Faulty members sign everything, so a quorum has
// signed as soon as its honest members have.
// lab/sim/checks/model-checks.ts checks the conditions of these steps on the messages of the real core.
//
// No paper covers our chained PBFT or our quarantine, and a simulator finds only the forks that it happens to reach. A
// model checker would cover a few members and views; an inductive invariant covers all. The models are TypeScript that
// writes SMT-LIB, so contributors need no further language. The price: a change of the voting rules must also change
// the model, its invariant and the simulator's check.

import {
  A,
  and,
  B,
  C,
  type Claim,
  equal,
  exists,
  forAll,
  implies,
  just,
  M,
  type Model,
  N,
  never,
  not,
  or,
  type Parameters,
  plus,
  Q,
  R,
  type Relation,
  type State,
  symbol,
  type Term,
  U,
  V,
  W,
} from './logic.ts';

export type Mistake =
  | 'quorums need not overlap'
  | 'a view-change hides the lock'
  | 'the base is chosen by height alone'
  | 'any decided block replaces the base'
  | 'a prepare ignores the base'
  | 'a member prepares two chains in one view'
  | 'a member commits in a view that it has left'
  | 'a commit needs no prepared certificate';

// ---- the world ----------------------------------------------------------------------------------------------------

/** The epoch's start block counts as decided in the view `origin`, which comes before view 0. */
export const origin = 'origin';
export const start = 'start';
export const isIn = symbol('isIn');
export const before = symbol('before');
/** The first block is the second one, or one of its ancestors. */
export const leadsTo = symbol('leadsTo');
export const noHigher = symbol('noHigher');

const oneChain = (a: Term, b: Term) => or(leadsTo(a, b), leadsTo(b, a));
/** Compares two certificates by view, then height. */
export const noLater: Relation = (v, a, w, b) => or(before(v, w), and(equal(v, w), noHigher(a, b)));
export const everyone = (quorum: Term, fact: (member: Term) => Term) => forAll([M], implies(isIn(M, quorum), fact(M)));
export const someQuorum = (fact: (member: Term) => Term) => exists([Q], everyone(Q, fact));

const ORDERS = [
  // Views are in a total order.
  forAll([U, V], and(not(before(U, U)), not(before(U, origin)), or(equal(U, V), before(U, V), before(V, U)))),
  forAll([U, V, W], implies(and(before(U, V), before(V, W)), before(U, W))),
  // Blocks form a tree, because each names its parent by hash.
  forAll([A], and(leadsTo(A, A), leadsTo(start, A))),
  forAll([A, B, C], implies(and(leadsTo(A, B), leadsTo(B, C)), leadsTo(A, C))),
  forAll([A, B, C], implies(and(leadsTo(A, C), leadsTo(B, C)), oneChain(A, B))),
  // Heights are comparable, and rise along a chain.
  forAll([A, B], or(noHigher(A, B), noHigher(B, A))),
  forAll([A, B, C], implies(and(noHigher(A, B), noHigher(B, C)), noHigher(A, C))),
  forAll([A, B], implies(and(leadsTo(A, B), noHigher(B, A)), equal(A, B))),
];

/** [PBFT-Q-1] Any two quorums share an honest member. This is the only use of "at most f are faulty". */
const shareMember = (one: Term, other: Term) => exists([N], and(isIn(N, one), isIn(N, other)));

// ---- the state: all that was ever signed --------------------------------------------------------------------------

const variables = {
  /** The member has asked for a view above this one. */
  left: ['Member', 'View', 'Bool'],
  /** The member's view-change for the first view shows a lock that is no later than this view and block. */
  shows: ['Member', 'View', 'View', 'Block', 'Bool'],
  /** Members may build on this block in this view. A faulty primary can give a view several bases. */
  base: ['View', 'Block', 'Bool'],
  prepare: ['Member', 'View', 'Block', 'Bool'],
  commit: ['Member', 'View', 'Block', 'Bool'],
  /** A certificate exists, in anybody's hands. */
  prepared: ['View', 'Block', 'Bool'],
  decided: ['View', 'Block', 'Bool'],
} as const;
export type Signed = keyof typeof variables;

const atStart: Relation = (_, view, block) => just(origin, start)(view, block);
const first: State<Signed> = {
  left: (_, view) => equal(view, origin),
  shows: never,
  base: never,
  prepare: atStart,
  commit: atStart,
  prepared: just(origin, start),
  decided: just(origin, start),
};

// ---- the steps ----------------------------------------------------------------------------------------------------

/** A member's knowledge of its own statements. Here it is complete; in quarantine.ts it can be lost. */
type Memory = State<'left' | 'prepare' | 'commit'>;

export function stepsOf(s: State<Signed>, own: Memory, { n, q, v, w, b, c, d }: Parameters, mistake?: string) {
  const unless = (planted: Mistake, condition: Term) => (mistake === planted ? 'true' : condition);
  const outranksLock: Relation = (view, block) =>
    mistake === 'the base is chosen by height alone' ? noHigher(b, block) : noLater(w, b, view, block);
  return {
    // [PBFT-VC-2] n asks for view v and shows the lock (w, b), which is no earlier than any commit of n.
    'view-change': {
      needs: [
        unless('a view-change hides the lock', forAll([W, B], implies(own.commit(n, W, B), noLater(W, B, w, b)))),
      ],
      sets: {
        left: plus(s.left, (member, view) => and(equal(member, n), before(view, v))),
        shows: plus(s.shows, (member, asked, view, block) => and(just(n, v)(member, asked), outranksLock(view, block))),
      },
    },
    // [PBFT-NV-1] [PBFT-NV-2] The base of view v has a certificate that is no earlier than the locks of a quorum.
    'new-view': {
      needs: [s.prepared(w, b), everyone(q, (member) => s.shows(member, v, w, b))],
      sets: { base: plus(s.base, just(v, b)) },
    },
    // [PBFT-NV-2] A member has decided b, by the certificate of d.
    // If the base c does not extend b, the member builds on b instead.
    'drop-base': {
      needs: [
        s.base(v, c),
        s.decided(w, d),
        leadsTo(b, d),
        unless('any decided block replaces the base', not(leadsTo(b, c))),
      ],
      sets: { base: plus(s.base, just(v, b)) },
    },
    // [PBFT-PP-2] [PBFT-PP-5] [PBFT-PP-9] [PBFT-NV-3] n prepares or proposes b in view v:
    // on a base, and on the chain of its other prepares.
    prepare: {
      needs: [
        not(own.left(n, v)),
        s.base(v, c),
        unless('a prepare ignores the base', leadsTo(c, b)),
        unless('a member prepares two chains in one view', forAll([B], implies(own.prepare(n, v, B), oneChain(B, b)))),
      ],
      sets: { prepare: plus(s.prepare, just(n, v, b)) },
    },
    // [PBFT-P-2]
    prepared: {
      needs: [everyone(q, (member) => s.prepare(member, v, b))],
      sets: { prepared: plus(s.prepared, just(v, b)) },
    },
    // [PBFT-C-1] [PBFT-VC-1]
    commit: {
      needs: [
        unless('a member commits in a view that it has left', not(own.left(n, v))),
        unless('a commit needs no prepared certificate', s.prepared(v, b)),
      ],
      sets: { commit: plus(s.commit, just(n, v, b)) },
    },
    // [PBFT-C-2]
    decided: {
      needs: [everyone(q, (member) => s.commit(member, v, b))],
      sets: { decided: plus(s.decided, just(v, b)) },
    },
  };
}

// ---- the invariant ------------------------------------------------------------------------------------------------

/** [PBFT-C-3] The theorem: all decided blocks lie on one chain. */
export const agreement = (s: State<Signed>): Term =>
  forAll([V, A, W, B], implies(and(s.decided(V, A), s.decided(W, B)), oneChain(A, B)));

function invariant(s: State<Signed>): Record<string, Claim> {
  /** B is a base, or has a prepare or a certificate, in a view above U. */
  const isBuiltOn = exists([V], and(before(U, V), or(s.base(V, B), exists([N], s.prepare(N, V, B)), s.prepared(V, B))));
  /** The quorum Q can never decide A in view U. */
  const cannotDecide = exists([M], and(isIn(M, Q), s.left(M, U), not(s.commit(M, U, A))));
  const showsLock = and(s.left(N, U), implies(s.commit(N, U, A), noLater(U, A, W, B)));
  return {
    'a certificate has prepares': {
      holds: forAll(
        [V, B],
        implies(
          s.prepared(V, B),
          someQuorum((member) => s.prepare(member, V, B)),
        ),
      ),
    },
    'a commit has a certificate': { holds: forAll([N, V, B], implies(s.commit(N, V, B), s.prepared(V, B))) },
    'a decision has commits': {
      holds: forAll(
        [V, B],
        implies(
          s.decided(V, B),
          someQuorum((member) => s.commit(member, V, B)),
        ),
      ),
    },
    'a member prepares one chain in a view': {
      holds: forAll([N, V, A, B], implies(and(s.prepare(N, V, A), s.prepare(N, V, B)), oneChain(A, B))),
    },
    // Step 1 of the argument in protocol/pbft/pbft.ts.
    'a view certifies one chain': {
      holds: forAll([V, A, B], implies(and(s.prepared(V, A), s.prepared(V, B)), oneChain(A, B))),
      uses: ['a certificate has prepares', 'a member prepares one chain in a view'],
    },
    'a view-change shows the lock': {
      holds: forAll([N, V, W, B, U, A], implies(and(s.shows(N, V, W, B), before(U, V)), showsLock)),
    },
    'earlier views are over': {
      holds: forAll(
        [U],
        implies(
          exists([B], isBuiltOn),
          someQuorum((member) => s.left(member, U)),
        ),
      ),
      uses: ['a view-change shows the lock'],
    },
    // Step 3: a later view builds only on blocks that extend all that an earlier view may still decide.
    'later views keep decisions': {
      holds: forAll([B, U, A, Q], implies(and(isBuiltOn, not(leadsTo(A, B))), cannotDecide)),
      uses: [
        'a commit has a certificate',
        'a view certifies one chain',
        'a view-change shows the lock',
        'earlier views are over',
        'a decision has commits',
      ],
    },
    agreement: {
      holds: agreement(s),
      uses: [
        'a decision has commits',
        'a commit has a certificate',
        'a view certifies one chain',
        'later views keep decisions',
      ],
    },
  };
}

export const pbft = (mistake?: Mistake): Model<Signed> => ({
  fixed: {
    origin: ['View'],
    start: ['Block'],
    isIn: ['Member', 'Quorum', 'Bool'],
    before: ['View', 'View', 'Bool'],
    leadsTo: ['Block', 'Block', 'Bool'],
    noHigher: ['Block', 'Block', 'Bool'],
  },
  axioms: [...ORDERS, forAll([Q, R], shareMember(Q, mistake === 'quorums need not overlap' ? Q : R))],
  variables,
  first,
  steps: (s, parameters) => stepsOf(s, s, parameters, mistake),
  invariant,
});
