// Builds a proof from the answers of `GET /v1/statements/{height}`.

import { NO_CLAIM, servedSchema, statementSchema, stateSchema } from '../../client/app-forms.ts';

/** Returns the file that proves only the application hash. */
export function stateProofOf(served: readonly unknown[]): string {
  const first = servedSchema.parse(served[0]);
  const statements = served.map((each) => statementSchema.parse(each));
  return JSON.stringify({ kind: 'state', ...NO_CLAIM, ...stateSchema.parse(first), statements, epochs: first.epochs });
}
