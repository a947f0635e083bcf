// Instruments a compiled file so that a process can switch on any one mutant. A mutant omits a check, half of a
// condition or a statement of a rule, or moves a bound by one.

import { type AnyNode, type BinaryExpression, type Comment, type Expression, type Node, parse } from 'acorn';

export interface Mutant {
  /** Unique, and the same as long as the line is: `protocol/base/quorum.ts quorumOf: a < b => a <= b`. */
  readonly name: string;
  readonly path: string;
  /** Index in the compiled file. */
  readonly at: number;
  /** The rule tags of the enclosing function. */
  readonly rules: readonly string[];
}

interface Change {
  readonly node: Node;
  /** The replacement. Null if the statement is removed. */
  readonly instead: string | null;
}

/** A part of the file that has a name and rules of its own: a function, a method, a constant. */
interface Member {
  readonly name: string;
  readonly start: number;
  readonly end: number;
}

const oneOff: Readonly<Record<string, string>> = { '<': '<=', '<=': '<', '>': '>=', '>=': '>' };
const comparisons = new Set(['===', '!==', ...Object.keys(oneOff)]);
const importOfSwitch = (path: string) =>
  `import { isWrong as $wrong } from '${'../'.repeat(path.split('/').length - 1)}test/mutation/switch.js'; `;

/** `first`: the number of the first mutant of this file. */
export function plant(
  path: string,
  code: string,
  first: number,
): { readonly code: string; readonly mutants: Mutant[] } {
  const comments: Comment[] = [];
  const program = parse(code, { ecmaVersion: 2023, sourceType: 'module', onComment: comments });
  const members: Member[] = [];
  const changes: Change[] = [];
  const bodies: Node[] = [];
  walk(program, null, (node, parent) => {
    const name = nameOf(node);
    if (name !== null) members.push({ name, start: node.start, end: node.end });
    // An assertion traps bugs: without it nothing else changes.
    if (isAssertion(node.type === 'ExpressionStatement' ? node.expression : node)) return false;
    if (/Function|ClassBody/.test(node.type)) bodies.push(node);
    // A constant of the module is computed once, before any switch is set.
    if (bodies.some(({ end }) => node.end <= end)) changes.push(...changesAt(node, parent, code));
    return true;
  });
  const rulesOf = ruleFinder(members, comments);
  const names = new Map<string, number>();
  const placed: (Change & { readonly place: number })[] = [];
  const mutants: Mutant[] = [];
  for (const { node, instead } of changes) {
    const { name: member, rules } = rulesOf(node);
    if (instead === null && rules.length === 0) continue;
    const plain = `${path.replace(/\.js$/, '.ts')} ${member}: ${short(code.slice(node.start, node.end))} => ${instead === null ? 'nothing' : short(instead)}`;
    const count = (names.get(plain) ?? 0) + 1;
    names.set(plain, count);
    placed.push({ node, instead, place: first + mutants.length });
    mutants.push({ name: count === 1 ? plain : `${plain} #${count}`, path, at: node.start, rules });
  }
  return { code: importOfSwitch(path) + rewrite(code, placed), mutants };
}

function changesAt(node: AnyNode, parent: AnyNode | null, code: string): Change[] {
  const change = (of: Node, instead: string | null): Change => ({ node: of, instead });
  switch (node.type) {
    case 'IfStatement':
      return [change(node.test, 'false')];
    case 'ConditionalExpression':
      return [change(node.test, 'true'), change(node.test, 'false')];
    case 'LogicalExpression': {
      if (node.operator === '??') return [];
      const neutral = node.operator === '&&' ? 'true' : 'false';
      const isPart = (side: Expression) => side.type === 'LogicalExpression' && side.operator === node.operator;
      return [node.left, node.right].filter((side) => !isPart(side)).map((side) => change(side, neutral));
    }
    case 'BinaryExpression':
      return [...arithmetic(node, code), ...(isAnswer(node, parent) ? [change(node, 'true')] : [])];
    case 'ExpressionStatement':
      return node.directive === undefined && !isSuper(node.expression) ? [change(node, null)] : [];
    default:
      return [];
  }
}

function arithmetic(node: BinaryExpression, code: string): Change[] {
  // Cut at the operator: the range of an operand leaves its parentheses out.
  const at = code.indexOf(node.operator, node.left.end);
  const left = code.slice(node.start, at).trim();
  const right = code.slice(at + node.operator.length, node.end).trim();
  const other = oneOff[node.operator];
  if (other !== undefined) return [{ node, instead: `${left} ${other} ${right}` }];
  const isStep = (node.operator === '+' || node.operator === '-') && right === '1';
  return isStep ? [{ node, instead: left }] : [];
}

/** Mutates a return value, so that a filter passes everything or a check always holds. */
function isAnswer(node: BinaryExpression, parent: AnyNode | null): boolean {
  if (!comparisons.has(node.operator)) return false;
  return parent?.type === 'ReturnStatement' || (parent?.type === 'ArrowFunctionExpression' && parent.body === node);
}

function isAssertion(node: AnyNode): boolean {
  return node.type === 'CallExpression' && node.callee.type === 'Identifier' && node.callee.name === 'assert';
}

function isSuper(node: Expression): boolean {
  return node.type === 'CallExpression' && node.callee.type === 'Super';
}

function nameOf(node: AnyNode): string | null {
  let named: AnyNode | null = null;
  if (node.type === 'FunctionDeclaration' || node.type === 'VariableDeclarator') named = node.id;
  if (node.type === 'MethodDefinition') named = node.key;
  return named !== null && 'name' in named ? named.name : null;
}

/**
 * The outermost function, method or constant around a place, with the rules that it and the comments before it name.
 */
function ruleFinder(members: readonly Member[], comments: readonly Comment[]) {
  return ({ start, end }: Node) => {
    const member = members.find((each) => each.start <= start && end <= each.end);
    if (member === undefined) return { name: 'module', rules: [] };
    const before = Math.max(0, ...members.filter((each) => each.end <= member.start).map((each) => each.end));
    const near = comments.filter((comment) => comment.start >= before && comment.end <= member.end);
    const rules = near.flatMap(({ value }) => value.match(/\b[A-Z]+(?:-[A-Z]+)*-\d+\b/g) ?? []);
    return { name: member.name, rules: [...new Set(rules)] };
  };
}

/** Makes each place ask the switch, including nested places. */
function rewrite(code: string, changes: readonly (Change & { readonly place: number })[]): string {
  const byNode = new Map<Node, (Change & { readonly place: number })[]>();
  for (const change of changes) byNode.set(change.node, [...(byNode.get(change.node) ?? []), change]);
  const nodes = [...byNode.keys()].sort((a, b) => a.start - b.start || b.end - a.end);
  let next = 0;
  const render = (start: number, end: number): string => {
    let out = '';
    let at = start;
    for (let node = nodes[next]; node !== undefined && node.end <= end; node = nodes[next]) {
      next += 1;
      out += code.slice(at, node.start) + wrap(byNode.get(node) ?? [], render(node.start, node.end));
      at = node.end;
    }
    return out + code.slice(at, end);
  };
  return render(0, code.length);
}

function wrap(changes: readonly { readonly instead: string | null; readonly place: number }[], inner: string): string {
  const [first] = changes;
  if (first?.instead === null) return `{ if (!$wrong(${first.place})) { ${inner} } }`;
  return `(${changes.map(({ instead, place }) => `$wrong(${place}) ? (${instead}) : `).join('')}(${inner}))`;
}

function walk(node: AnyNode, parent: AnyNode | null, visit: (node: AnyNode, parent: AnyNode | null) => boolean): void {
  if (!visit(node, parent)) return;
  for (const value of Object.values(node))
    for (const child of [value].flat()) if (isNode(child)) walk(child, node, visit);
}

function isNode(value: unknown): value is AnyNode {
  return typeof value === 'object' && value !== null && 'type' in value && 'start' in value;
}

function short(code: string): string {
  const line = code.replace(/\s+/g, ' ');
  return line.length <= 100 ? line : `${line.slice(0, 70)} ... ${line.slice(-25)}`;
}
