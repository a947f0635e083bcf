// Reads when a test file runs, from its name and from the `Suite:` line of its header. CONTRIBUTING.md lists the marks.

export interface TestFile {
  readonly name: string;
  /** True if the file belongs to `npm run test:all`, false if it belongs to `npm test`. */
  readonly long: boolean;
  readonly alone: boolean;
  readonly everyNode: boolean;
  /** A rough duration, used only to start the longest files first. */
  readonly seconds: number;
}

/** @throws if the header has an unknown mark */
export function readMarks(name: string, source: string): TestFile {
  const marks = /^\/\/ Suite: (.*?)\.?$/m.exec(source)?.[1]?.split(', ') ?? [];
  const unknown = marks.find((mark) => !/^(short|long|alone|every Node|\d+ s)$/.test(mark));
  if (unknown !== undefined)
    throw new Error(`test/${name}.test.ts: unknown mark "${unknown}". CONTRIBUTING.md lists the marks.`);
  return {
    name,
    long: marks.includes('long') || (name.startsWith('e2e/') && !marks.includes('short')),
    alone: marks.includes('alone'),
    everyNode: marks.includes('every Node'),
    seconds: Number.parseInt(marks.find((mark) => mark.endsWith(' s')) ?? '0', 10),
  };
}
