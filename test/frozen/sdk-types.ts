// The types of the SDK's exports, as the compiler sees them, in a form that surface.ts can compare.
//
// A type is the list of its alternatives, so a later release may add a code, or accept more. An alternative is the name
// of a primitive, or an object with fields and calls. The record has no name of an alias or a parameter, because a
// user's program does not depend on those. A class has its members only under its own export.
//
// Example: `(count?: number) => 'a' | 'b'` is
//   [{ fields: {}, calls: [{ takes: { 0: ['undefined', 'number'] }, required: [], returns: ['"a"', '"b"'] }] }]

import { isParameterDeclaration } from 'typescript/ast/is';
import {
  API,
  type Checker,
  type Symbol as Declared,
  type Signature,
  SignatureKind,
  SymbolFlags,
  type Type,
} from 'typescript/sync';
import { projectPath } from '../../daemon/process/project-files.ts';

interface Place {
  readonly checker: Checker;
  /** The enclosing types. */
  readonly within: readonly Type[];
  /** True if the user supplies the value, so that a new required field breaks the user's program. */
  readonly isInput: boolean;
}

/** The documented members of classes that the SDK returns, but does not export. */
const DOCUMENTED: Record<string, readonly string[]> = { EpochChain: ['last', 'proofs'] };
/** Users implement these types, although no export takes them as an argument. */
const IMPLEMENTED = ['Application'];

const has = (symbol: Declared | undefined, flags: SymbolFlags): boolean => ((symbol?.flags ?? 0) & flags) !== 0;
const isForeign = (symbol: Declared): boolean => symbol.declarations.some(({ path }) => path.endsWith('.d.ts'));

function isPublic(symbol: Declared, checker: Checker): boolean {
  if (/^(#|__|prototype$)/.test(symbol.name) || isForeign(symbol)) return false;
  return symbol.getJsDocTags(checker).every(({ name }) => name !== 'internal');
}

const targetOf = (exported: Declared, checker: Checker): Declared =>
  has(exported, SymbolFlags.Alias) ? checker.getAliasedSymbol(exported) : exported;

function isRequired(parameter: Declared): boolean {
  const node = parameter.valueDeclaration?.resolve();
  return (
    node !== undefined &&
    isParameterDeclaration(node) &&
    !(node.questionToken ?? node.initializer ?? node.dotDotDotToken)
  );
}

function callOf(signature: Signature, place: Place) {
  const parameters = signature.getParameters();
  const inside = { ...place, isInput: !place.isInput };
  return {
    takes: { ...parameters.map((each) => alternativesOf(place.checker.getTypeOfSymbol(each), inside)) },
    required: inside.isInput ? parameters.flatMap((each, at) => (isRequired(each) ? `argument ${at}` : [])) : [],
    returns: alternativesOf(signature.getReturnType(), place),
  };
}

function membersOf(type: Type, place: Place, only?: readonly string[]) {
  const { checker, isInput } = place;
  const fields = checker
    .getPropertiesOfType(type)
    .filter((each) => only?.includes(each.name) ?? isPublic(each, checker));
  const calls = [SignatureKind.Call, SignatureKind.Construct]
    .flatMap((kind) => checker.getSignaturesOfType(type, kind))
    .filter(
      ({ declaration }) => !/^\s*(\/\*\*[^/]*@internal|private )/.test(declaration?.resolve()?.getFullText() ?? ''),
    );
  return {
    fields: Object.fromEntries(fields.map((each) => [each.name, alternativesOf(checker.getTypeOfSymbol(each), place)])),
    calls: calls.map((each) => callOf(each, place)),
    ...(isInput && { required: fields.filter((each) => !has(each, SymbolFlags.Optional)).map(({ name }) => name) }),
  };
}

function alternativesOf(type: Type, place: Place): unknown[] {
  const { checker, within } = place;
  if (type.isUnionType()) return type.getTypes().flatMap((each) => alternativesOf(each, place));
  if (type.isIntrinsicType() || type.isLiteralType()) return [checker.typeToString(type)];
  if (within.includes(type)) return ['recursive'];
  const inside = { ...place, within: [...within, type] };
  if (type.isIntersectionType()) {
    // A brand, as in `number & Brand`, says nothing about the value.
    const [first] = type.getTypes();
    const isBranded = first!.isIntrinsicType() || first!.getSymbol()?.name === 'Uint8Array';
    return isBranded ? alternativesOf(first!, place) : [membersOf(type, inside)];
  }
  if (!type.isObjectType()) return ['generic'];
  const symbol = type.getSymbol();
  if (has(symbol, SymbolFlags.Class) && within.length > 0)
    return [membersOf(type, { ...inside, isInput: false }, DOCUMENTED[symbol!.name] ?? [])];
  if (symbol?.name === 'Uint8Array') return ['bytes'];
  const isBuiltIn = type.isTupleType() || (has(symbol, SymbolFlags.Interface) && isForeign(symbol!));
  if (!isBuiltIn) return [membersOf(type, inside)];
  const parts = type.isTypeReference() ? checker.getTypeArguments(type) : [];
  return [{ [symbol?.name ?? 'tuple']: { ...parts.map((each) => alternativesOf(each, inside)) } }];
}

/** Returns an export's meaning as a value, and as a type. A class has both. */
function exportOf(exported: Declared, checker: Checker) {
  const symbol = targetOf(exported, checker);
  const place = { checker, within: [], isInput: IMPLEMENTED.includes(exported.name) };
  return {
    ...(has(symbol, SymbolFlags.Value) && { value: alternativesOf(checker.getTypeOfSymbol(symbol), place) }),
    ...(has(symbol, SymbolFlags.Type) && { type: alternativesOf(checker.getDeclaredTypeOfSymbol(symbol), place) }),
  };
}

/**
 * Returns the exports of each entry point.
 * @param entries the absolute path of each entry point's source
 */
export function typesOf(entries: Record<string, string>) {
  const api = new API({ cwd: projectPath('.') });
  try {
    const program = api.createProgram(
      Object.values(entries),
      api.parseConfigFile(projectPath('tsconfig.json')).options,
    );
    const checker = program.getProject().checker;
    const exportsOf = (path: string) => {
      const all = checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(path)!)!);
      return Object.fromEntries(all.map((each) => [each.name, exportOf(each, checker)]));
    };
    return Object.fromEntries(Object.entries(entries).map(([name, path]) => [name, exportsOf(path)]));
  } finally {
    api.close();
  }
}
