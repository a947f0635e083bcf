// The language of the models: first-order formulas as SMT-LIB text, and state machines made of them.
// This file turns a model into questions for the solver.
// A reader who checks the proof must trust it, so it stays small (docs/explain/proof.md).

/** A formula or a term in SMT-LIB. */
export type Term = string;
export type Sort = 'Member' | 'Quorum' | 'View' | 'Block';
export type Relation = (...terms: Term[]) => Term;

const SORTS: Readonly<Record<Sort, string>> = { Member: 'mnr', Quorum: 'q', View: 'uvw', Block: 'abcd' };

/** Bound variables are capitals. The letter gives the sort. */
export const [M, N, Q, R, U, V, W, A, B, C] = ['M', 'N', 'Q', 'Q2', 'U', 'V', 'W', 'A', 'B', 'C'] as const;

function sortOf(variable: Term): string {
  const found = Object.entries(SORTS).find(([, letters]) => letters.includes(variable.charAt(0).toLowerCase()));
  if (found === undefined) throw new Error(`the variable ${variable} has no sort`);
  return found[0];
}

export const symbol =
  (name: string): Relation =>
  (...terms) =>
    terms.length === 0 ? name : `(${name} ${terms.join(' ')})`;
const quantifier = (name: string) => (variables: readonly Term[], body: Term) =>
  `(${name} (${variables.map((variable) => `(${variable} ${sortOf(variable)})`).join(' ')}) ${body})`;

export const and: Relation = (...terms) => symbol('and')('true', ...terms);
export const or: Relation = (...terms) => symbol('or')('false', ...terms);
export const not = symbol('not');
export const implies = symbol('=>');
export const equal = symbol('=');
export const ifElse = symbol('ite');
export const forAll = quantifier('forall');
export const exists = quantifier('exists');

/** The sorts of a symbol's arguments, and then the sort of its result. */
export type Signature = readonly [...Sort[], Sort | 'Bool'];
export type State<Name extends string> = Readonly<Record<Name, Relation>>;

/** The parameters of a step. The solver tries all values. `n` is the member that acts. */
const PARAMETERS = ['n', 'm', 'q', 'v', 'w', 'b', 'c', 'd'] as const;
export type Parameters = Readonly<Record<(typeof PARAMETERS)[number], Term>>;

export interface Step<Name extends string> {
  readonly needs: readonly Term[];
  /** The new values. Everything else stays. */
  readonly sets: Partial<State<Name>>;
}

export interface Model<Name extends string = string> {
  /** Symbols that never change. */
  readonly fixed: Readonly<Record<string, Signature>>;
  readonly axioms: readonly Term[];
  readonly variables: Readonly<Record<Name, Signature>>;
  readonly first: State<Name>;
  steps(s: State<Name>, parameters: Parameters): Readonly<Record<string, Step<Name>>>;
  /** Named claims, which must hold for every member `r`. */
  invariant(s: State<Name>, r: Term): Readonly<Record<string, Claim>>;
  /**
   * A simpler model whose runs include the runs of this one, because of the claims in `uses`.
   * Its claims then hold here too.
   */
  readonly refines?: { readonly model: Model; readonly uses: readonly string[] };
}

export interface Claim {
  readonly holds: Term;
  /**
   * The other claims that are assumed before a step.
   * Fewer assumptions make the solver faster, and can never make a proof wrong.
   */
  readonly uses?: readonly string[];
}

/** Returns the relation with these tuples added. */
export const plus =
  (relation: Relation, added: Relation): Relation =>
  (...terms) =>
    or(relation(...terms), added(...terms));

/** Returns the relation that holds for the tuples that begin with these values. */
export const just =
  (...values: Term[]): Relation =>
  (...terms) =>
    and(...values.map((value, i) => equal(value, terms[i]!)));

export const never: Relation = () => 'false';

const parametersOf = (suffix: string) =>
  Object.fromEntries(PARAMETERS.map((name) => [name, `${name}${suffix}`])) as Parameters; // has every key

/**
 * The number of elements of each sort. A search for an example is faster in a small world.
 * A proof never has this limit.
 */
export type Sizes = Readonly<Record<Sort, number>>;

const elementsOf = (sort: Sort, sizes: Sizes) => Array.from({ length: sizes[sort] }, (_, i) => `${sort}${i}`);

/** Returns a question for the solver: can the axioms and these facts be true together? */
function question(model: Model, constants: readonly Term[], facts: readonly Term[], sizes?: Sizes): string {
  const declare = (sort: Sort) =>
    sizes === undefined
      ? `(declare-sort ${sort} 0)`
      : `(declare-datatype ${sort} (${elementsOf(sort, sizes)
          .map((name) => `(${name})`)
          .join(' ')}))`;
  return [
    ...(Object.keys(SORTS) as Sort[]).map(declare), // the keys of a literal
    ...Object.entries({ ...model.fixed, ...model.variables }).map(
      ([name, sorts]) => `(declare-fun ${name} (${sorts.slice(0, -1).join(' ')}) ${sorts.at(-1)})`,
    ),
    ...constants.map((name) => `(declare-const ${name} ${sortOf(name)})`),
    ...[...model.axioms, ...facts].map((fact) => `(assert ${fact})`),
  ].join('\n');
}

// No value is undefined.
const afterStep = (s: State<string>, { sets }: Step<string>) => ({ ...s, ...sets }) as State<string>;

/** Returns a formula that is true if both states give the same values to the model's variables. */
const areEqual = ({ variables }: Model, one: State<string>, other: State<string>) =>
  and(
    ...Object.entries(variables).map(([name, sorts]) => {
      // Only the result is Bool.
      const positions = sorts.slice(0, -1).map((sort, i) => `${SORTS[sort as Sort].charAt(0).toUpperCase()}_${i}`);
      const same = equal(one[name]!(...positions), other[name]!(...positions));
      return positions.length === 0 ? same : forAll(positions, same);
    }),
  );

/**
 * Returns the questions of a proof by induction, by name. Can a claim be false at first, or after a step from a state
 * in which the claims hold? The invariant is proved if every answer is no. Claims are assumed only for `r` and the
 * member that acts, which keeps the questions decidable. With `sizes`, the questions search for a counterexample in a
 * small world instead, and assume every claim for every member.
 */
export function induction(model: Model, sizes?: Sizes): Map<string, string> {
  const { refines } = model;
  const parameters = parametersOf('');
  const s = Object.fromEntries(Object.keys(model.variables).map((name) => [name, symbol(name)]));
  const members = sizes === undefined ? [parameters.n, 'r'] : elementsOf('Member', sizes);
  const known = members.map((member) => ({ ...refines?.model.invariant(s, member), ...model.invariant(s, member) }));
  const assume = (names: readonly string[]) =>
    known.flatMap((claims) => (sizes === undefined ? names : Object.keys(claims)).map((name) => claims[name]!.holds));
  const questions = new Map<string, string>();
  const ask = (name: string, given: readonly Term[], claim: Term) => {
    // If a step changes nothing that the claim mentions, the claim is among the assumptions.
    if (!given.includes(claim))
      questions.set(name, question(model, ['r', ...PARAMETERS], [...new Set(given), not(claim)], sizes));
  };

  for (const [name, { holds }] of Object.entries(model.invariant(model.first, 'r')))
    ask(`at first: ${name}`, [], holds);
  if (refines !== undefined) ask('at first: refines', [], areEqual(refines.model, model.first, refines.model.first));
  for (const [stepName, step] of Object.entries(model.steps(s, parameters))) {
    const after = afterStep(s, step);
    for (const [name, { holds, uses = [] }] of Object.entries(model.invariant(after, 'r')))
      ask(`${stepName}: ${name}`, [...assume([name, ...uses]), ...step.needs], holds);
    if (refines === undefined) continue;
    const simpler = refines.model.steps(s, parameters)[stepName] ?? { needs: [], sets: {} };
    const isSimpler = and(...simpler.needs, areEqual(refines.model, after, afterStep(s, simpler)));
    ask(`${stepName}: refines`, [...assume(refines.uses), ...step.needs], isSimpler);
  }
  return questions;
}

/**
 * Returns the question whether these steps can follow each other from the first state, and end in a state with `goal`.
 */
export function run(model: Model, steps: readonly string[], goal: (s: State<string>) => Term): string {
  let s = model.first;
  const constants: Term[] = [];
  const facts: Term[] = [];
  for (const [index, name] of steps.entries()) {
    const parameters = parametersOf(`_${index}`);
    const step = model.steps(s, parameters)[name];
    if (step === undefined) throw new Error(`the model has no step "${name}"`);
    constants.push(...Object.values(parameters));
    facts.push(...step.needs);
    s = afterStep(s, step);
  }
  return question(model, constants, [...facts, goal(s)]);
}
