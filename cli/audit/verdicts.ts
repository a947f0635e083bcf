// Prints the verdicts of `synod verify` for several files, in the order of the files, and keeps none in memory.
//
// A verdict begins with `proved` or `not proved`, and its details are indented. The file's name comes after those words
// and is escaped, so no name can pass for a verdict.

import { EXIT, type ExplainedError, explainError } from '../shared/errors.ts';
import { printNotice, ReaderGone, writeJson, writeLine } from '../shared/output.ts';

/** The facts that a file has proved: for programs, and for people. */
export interface Verdict {
  readonly fields: object;
  readonly lines: readonly string[];
}

/** Verifies each file, whatever happens to the others. Returns the highest exit code that one of them has alone. */
export async function printVerdicts(
  files: readonly string[],
  verifyFile: (file: string) => Promise<Verdict>,
  { json }: { readonly json?: boolean },
): Promise<number> {
  let exit: number = EXIT.ok;
  let provedCount = 0;

  for (const file of files) {
    const result = await verifyFile(file).catch(explainError);
    if ('exit' in result) exit = Math.max(exit, result.exit);
    else provedCount++;

    const printed = json ? writeJson(toJson(file, result)) : writeLine(toLines(file, result));
    // After `| head`, go on without output. The exit code must still speak for every file.
    await printed.catch((error) => {
      if (!(error instanceof ReaderGone)) throw error;
    });
  }

  printNotice(`${provedCount} of ${files.length} files are proved`);
  return exit;
}

function toJson(file: string, result: Verdict | ExplainedError): object {
  if (!('exit' in result)) return { file, valid: true, ...result.fields };
  return { file, valid: false, code: result.code, message: result.sentence, remedy: result.remedy.join(' ') };
}

function toLines(file: string, result: Verdict | ExplainedError): string[] {
  const indent = (line: string): string => `  ${line}`;
  if (!('exit' in result)) return [`proved: ${file}`, ...result.lines.map(indent)];

  // The sentence for an invalid proof may say no more than the headline.
  const headline = `not proved: ${file}`;
  const reason = result.sentence === headline ? [] : [result.sentence.replace(`${headline}: `, '')];
  return [`${headline} [${result.code}]`, ...[...reason, ...result.remedy].map(indent)];
}
