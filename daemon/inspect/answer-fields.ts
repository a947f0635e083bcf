// Keeps the answers of the HTTP API and their schemas together. A field that is served but not described would still
// bind later releases, and nobody would know.
//
// TypeScript accepts a value with more fields than its type, if the fields come from a spread or a variable. So the
// compiler also compares the sets of the fields' paths. daemon/http/exchange.ts does that for every route.

/**
 * The paths of all fields in a JSON value, such as `'.chain' | '.chain.name'`. The items of a list share its path.
 * Any path may follow a value of unknown type.
 */
export type FieldPaths<Value, Path extends string = ''> = unknown extends Value
  ? `${Path}${string}`
  : Value extends string | number | boolean | null | undefined
    ? never
    : Value extends readonly (infer Item)[]
      ? FieldPaths<Item, Path>
      : { [Key in keyof Value & string]: `${Path}.${Key}` | FieldPaths<Value[Key], `${Path}.${Key}`> }[keyof Value &
          string];

/** Has one property for each path that the answer's type lacks, so that the compiler's error names those paths. */
type UnlistedFields<Value, Answer> = Record<Exclude<FieldPaths<Value>, FieldPaths<Answer>>, never>;

/** Returns a function that only gives a value the type `Answer`. Unlike an annotation, it refuses any further field. */
export const withOnlyFieldsOf =
  <Answer>() =>
  <const Value extends Answer>(value: Value & NoInfer<UnlistedFields<Value, Answer>>): Answer =>
    value;
