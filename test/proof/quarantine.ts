// The model of pbft.ts, with members that lose their memory and return through a quarantine (ADR 6). Any number of them
// may, any number of times. A member's steps now depend only on what it recalls. The theorem: each step is still a step
// of pbft.ts, or signs nothing. So agreement holds.

import {
  A,
  and,
  B,
  C,
  type Claim,
  equal,
  exists,
  forAll,
  ifElse,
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
  type Relation,
  type State,
  symbol,
  type Term,
  U,
  V,
  W,
} from './logic.ts';
import {
  before,
  everyone,
  isIn,
  noHigher,
  noLater,
  origin,
  pbft,
  type Signed,
  someQuorum,
  start,
  stepsOf,
} from './pbft.ts';

export type Mistake =
  | 'a member votes in quarantine'
  | 'a member in quarantine answers'
  | 'an answer hides the lock'
  | 'answers to an old nonce count'
  | 'one answer is enough'
  | 'the bound has no margin'
  | 'a member votes beyond the horizon'
  | 'a member asks for any view'
  | 'a member returns in the view of the certificate'
  | 'the new lock may be below the bound'
  | 'a lost log gives up no view';

/** The second block is at most 4 W higher than the first. The proof holds for any margin. */
const inHorizon = symbol('inHorizon');
const HORIZON = [
  forAll([A], inHorizon(A, A)),
  forAll([A, B, C], implies(and(noHigher(A, B), inHorizon(A, C)), inHorizon(B, C))),
  forAll([A, B, C], implies(and(inHorizon(A, C), noHigher(B, C)), inHorizon(A, B))),
];

// ---- the state ----------------------------------------------------------------------------------------------------

const memory = {
  quarantined: ['Member', 'Bool'],
  /** The member's guard refuses votes in this view. */
  givenUp: ['Member', 'View', 'Bool'],
  /** The member's log holds this block as accepted in this view. */
  accepted: ['Member', 'View', 'Block', 'Bool'],
  /** The member's lock is no earlier than this view and block. */
  locked: ['Member', 'View', 'Block', 'Bool'],
  /** The second member has answered the first one's current nonce, with a lock that is no higher than this block. */
  answered: ['Member', 'Member', 'Block', 'Bool'],
} as const;

/** Only the invariant reads these. No step depends on them. */
const witnesses = {
  /** The highest decided block, with the view and the quorum of its certificate. */
  top: ['Block'],
  topView: ['View'],
  topQuorum: ['Quorum'],
  /** The values of `top`, `topView`, `topQuorum` and `left` when this member last lost its memory. */
  oldTop: ['Member', 'Block'],
  oldTopView: ['Member', 'View'],
  oldTopQuorum: ['Member', 'Quorum'],
  oldLeft: ['Member', 'Member', 'View', 'Bool'],
} as const;

export type Name = Signed | keyof typeof memory | keyof typeof witnesses;

const { first: signedAtFirst } = pbft();
const first: State<Name> = {
  ...signedAtFirst,
  quarantined: never,
  givenUp: signedAtFirst.left,
  accepted: never,
  locked: signedAtFirst.commit,
  answered: never,
  top: () => start,
  topView: () => origin,
  topQuorum: () => 'anyQuorum',
  oldTop: () => start,
  oldTopView: () => origin,
  oldTopQuorum: () => 'anyQuorum',
  oldLeft: never,
};

// ---- the steps ----------------------------------------------------------------------------------------------------

function steps(s: State<Name>, parameters: Parameters, mistake?: Mistake) {
  const { n, m, q, v, w, b, c, d } = parameters;
  const unless = (planted: Mistake, condition: Term) => (mistake === planted ? 'true' : condition);
  /** Returns the variable with a new value for n. */
  const atN =
    (variable: Relation, value: Relation): Relation =>
    (member, ...rest) =>
      ifElse(equal(member, n), value(...rest), variable(member, ...rest));
  const addForN = (variable: Relation, added: Relation) =>
    plus(variable, (member, ...rest) => and(equal(member, n), added(...rest)));
  const ifHigher = (value: Term, old: Relation) => () => ifElse(noHigher(s.top(), b), value, old());
  const upToV: Relation = (view) => not(before(v, view));
  const belowV: Relation = (view) => before(view, v);
  const normal = stepsOf(s, { left: s.givenUp, prepare: s.accepted, commit: s.locked }, parameters);
  // [REC-1] [REC-5]
  const maySign = unless('a member votes in quarantine', not(s.quarantined(n)));
  const hasAnswered = (member: Term) => s.answered(n, member, c);
  const isAboveBound = (block: Term) =>
    not(mistake === 'the bound has no margin' ? noHigher(block, c) : inHorizon(c, block));
  /** A quorum has left every view that is two or more below v. */
  const isNextView = forAll(
    [U, W],
    implies(
      and(before(U, W), before(W, v)),
      everyone(q, (member) => s.left(member, U)),
    ),
  );
  return {
    ...normal,
    // [PBFT-VC-4] n asks for at most one view above those that a quorum has asked for.
    'view-change': {
      needs: [...normal['view-change'].needs, maySign, unless('a member asks for any view', isNextView)],
      sets: { ...normal['view-change'].sets, givenUp: addForN(s.givenUp, belowV) },
    },
    // [PBFT-PP-2] b is at most 4 W above a decided block d.
    prepare: {
      needs: [
        ...normal.prepare.needs,
        maySign,
        s.decided(w, d),
        unless('a member votes beyond the horizon', inHorizon(d, b)),
      ],
      sets: { ...normal.prepare.sets, accepted: addForN(s.accepted, just(v, b)) },
    },
    commit: {
      needs: [...normal.commit.needs, maySign],
      sets: { ...normal.commit.sets, locked: addForN(s.locked, (view, block) => noLater(view, block, v, b)) },
    },
    decided: {
      needs: normal.decided.needs,
      sets: {
        ...normal.decided.sets,
        top: ifHigher(b, s.top),
        topView: ifHigher(v, s.topView),
        topQuorum: ifHigher(q, s.topQuorum),
      },
    },
    // [REC-6] n loses its log, and gives up the views up to v, which include all in which it has accepted a block.
    'lose-log': {
      needs: [unless('a lost log gives up no view', forAll([V, B], implies(s.accepted(n, V, B), upToV(V))))],
      sets: { accepted: atN(s.accepted, never), givenUp: addForN(s.givenUp, upToV) },
    },
    // [REC-1] n loses everything, and draws a fresh nonce. A restart in quarantine is this step too.
    forget: {
      needs: [],
      sets: {
        quarantined: plus(s.quarantined, just(n)),
        givenUp: atN(s.givenUp, never),
        accepted: atN(s.accepted, never),
        locked: atN(s.locked, never),
        answered: mistake === 'answers to an old nonce count' ? s.answered : atN(s.answered, never),
        oldTop: atN(s.oldTop, s.top),
        oldTopView: atN(s.oldTopView, s.topView),
        oldTopQuorum: atN(s.oldTopQuorum, s.topQuorum),
        oldLeft: atN(s.oldLeft, s.left),
      },
    },
    // [REC-2] n answers m with its lock (w, b).
    answer: {
      needs: [
        unless('a member in quarantine answers', not(s.quarantined(n))),
        s.prepared(w, b),
        unless('an answer hides the lock', forAll([W, B], implies(s.locked(n, W, B), noLater(W, B, w, b)))),
      ],
      sets: {
        answered: plus(s.answered, (asker, member, block) => and(just(m, n)(asker, member), noHigher(b, block))),
      },
    },
    // [REC-3] [REC-4] No answer of a quorum is higher than c. Above c's horizon, d is decided in view v and b is
    // prepared in view w. n gives up the views up to v, and takes (w, b) as its lock.
    readmit: {
      needs: [
        s.quarantined(n),
        mistake === 'one answer is enough' ? hasAnswered(m) : everyone(q, hasAnswered),
        and(s.decided(v, d), isAboveBound(d)),
        and(s.prepared(w, b), unless('the new lock may be below the bound', isAboveBound(b))),
      ],
      sets: {
        quarantined: atN(s.quarantined, never),
        givenUp: addForN(s.givenUp, mistake === 'a member returns in the view of the certificate' ? belowV : upToV),
        locked: addForN(s.locked, (view, block) => noLater(view, block, w, b)),
      },
    },
  };
}

// ---- the invariant ------------------------------------------------------------------------------------------------

function invariant(s: State<Name>, r: Term): Record<string, Claim> {
  const inQuarantine = (claim: Term) => implies(s.quarantined(r), claim);
  const otherwise = (claim: Term) => or(s.quarantined(r), claim);
  const isCertified: Relation = (view, block, quorum) =>
    and(
      s.decided(view, block),
      everyone(quorum, (member) => s.commit(member, view, block)),
    );
  const hasSignedAboveU = exists([V, B], and(before(U, V), or(s.left(r, V), s.prepare(r, V, B), s.commit(r, V, B))));
  const isInOldHorizon = inHorizon(s.oldTop(r), B);
  const readmission = [
    'a quorum of answers reaches the old top',
    'forgotten views had begun',
    'no old view is above the bound',
  ];
  return {
    // Outside a quarantine, the memory covers all that the key ever signed.
    // So every step meets the conditions of pbft.ts.
    'the guard covers all requests': {
      holds: otherwise(forAll([V], implies(s.left(r, V), s.givenUp(r, V)))),
      uses: [...readmission, 'a commit has a certificate', 'a decision has commits'],
    },
    'the log covers all prepares': {
      holds: otherwise(forAll([V, B], implies(s.prepare(r, V, B), or(s.accepted(r, V, B), s.givenUp(r, V))))),
      uses: [...readmission, 'a commit has a certificate', 'a decision has commits'],
    },
    'the lock covers all commits': {
      holds: otherwise(forAll([V, B], implies(s.commit(r, V, B), s.locked(r, V, B)))),
      uses: [...readmission, 'forgotten commits are below the bound'],
    },

    // The bound: every quorum of answers includes a signer of the old top, and so proves at least its height.
    'top is decided': { holds: isCertified(s.topView(), s.top(), s.topQuorum()) },
    'top is the highest': { holds: forAll([V, B], implies(s.decided(V, B), noHigher(B, s.top()))) },
    'votes are in the horizon': {
      holds: forAll([N, V, B], implies(or(s.prepare(N, V, B), s.prepared(V, B)), inHorizon(s.top(), B))),
      uses: ['top is the highest'],
    },
    'the old top is decided': {
      holds: inQuarantine(isCertified(s.oldTopView(r), s.oldTop(r), s.oldTopQuorum(r))),
      uses: ['top is decided'],
    },
    'answers reach the old top': {
      holds: inQuarantine(
        forAll([M, B], implies(and(isIn(M, s.oldTopQuorum(r)), s.answered(r, M, B)), noHigher(s.oldTop(r), B))),
      ),
      uses: ['the old top is decided', 'the lock covers all commits', 'later views keep decisions'],
    },
    // [REC-14] So a block above the answers of a quorum was decided after the loss of memory.
    'a quorum of answers reaches the old top': {
      holds: inQuarantine(
        forAll(
          [Q, B],
          implies(
            everyone(Q, (member) => s.answered(r, member, B)),
            noHigher(s.oldTop(r), B),
          ),
        ),
      ),
      uses: [
        'answers reach the old top',
        'the old top is decided',
        'the lock covers all commits',
        'later views keep decisions',
      ],
    },
    'forgotten commits are below the bound': {
      holds: inQuarantine(forAll([V, B], implies(s.commit(r, V, B), isInOldHorizon))),
      uses: ['a commit has a certificate', 'votes are in the horizon'],
    },

    // The views: a quorum had left every view below those in which r has signed.
    // Such a view certifies nothing above the bound.
    'views are left one by one': {
      holds: forAll(
        [U],
        implies(
          exists([N, V], and(before(U, V), s.left(N, V))),
          someQuorum((member) => s.left(member, U)),
        ),
      ),
    },
    'forgotten views had begun': {
      holds: inQuarantine(
        forAll(
          [U],
          implies(
            hasSignedAboveU,
            someQuorum((member) => s.oldLeft(r, member, U)),
          ),
        ),
      ),
      uses: ['views are left one by one', 'earlier views are over', 'a commit has a certificate'],
    },
    'no member returns to an old view': {
      holds: inQuarantine(
        forAll([M, U, B], implies(s.oldLeft(r, M, U), and(s.left(M, U), implies(s.prepare(M, U, B), isInOldHorizon)))),
      ),
      uses: ['votes are in the horizon', 'the guard covers all requests'],
    },
    'no old view is above the bound': {
      holds: inQuarantine(
        forAll(
          [Q, U, B],
          implies(
            and(
              everyone(Q, (member) => s.oldLeft(r, member, U)),
              s.prepared(U, B),
            ),
            isInOldHorizon,
          ),
        ),
      ),
      uses: ['votes are in the horizon', 'no member returns to an old view'],
    },
  };
}

export function quarantine(mistake?: Mistake): Model<Name> {
  const { fixed, axioms, variables } = pbft();
  return {
    fixed: { ...fixed, inHorizon: ['Block', 'Block', 'Bool'], anyQuorum: ['Quorum'] },
    axioms: [...axioms, ...HORIZON],
    variables: { ...variables, ...memory, ...witnesses },
    first,
    steps: (s, parameters) => steps(s, parameters, mistake),
    invariant,
    refines: {
      model: pbft(),
      uses: ['the guard covers all requests', 'the log covers all prepares', 'the lock covers all commits'],
    },
  };
}
