// Finds the marks of daemon/inspect/experimental.ts in a JSON Schema, or in the OpenAPI document.

/** These keys only give a schema its structure, so a path leaves them out. */
const STRUCTURE = ['properties', 'items', 'anyOf', 'oneOf', 'allOf', 'additionalProperties'];

const isMarked = (value: unknown): boolean => Object(value)['x-stability'] === 'experimental';

/** Returns the document without its marked parts, and the paths of those parts, such as `Ready.health`. */
export function splitExperimental(document: object): { frozen: object; experimental: string[] } {
  const experimental = new Set<string>();
  const strip = (value: unknown, path: readonly string[], hasOwnNames = false): unknown => {
    if (typeof value !== 'object' || value === null) return value;

    const entries = Object.entries(value).flatMap(([key, inner]) => {
      // An item of a list has a name only if it is a parameter.
      const name = Array.isArray(value) ? inner?.name : key;
      const isStep = typeof name === 'string' && (hasOwnNames || !STRUCTURE.includes(name));
      const innerPath = isStep ? [...path, name] : path;
      if (!isMarked(inner)) return [[key, strip(inner, innerPath, !isStep && key === 'properties')] as const];

      experimental.add(innerPath.join('.'));
      return [];
    });
    return Array.isArray(value) ? entries.map(([, inner]) => inner) : Object.fromEntries(entries);
  };
  return { frozen: Object(strip(document, [])), experimental: [...experimental] };
}
