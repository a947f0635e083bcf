// `synod change app skip`: drafts the patch that leaves one transaction out, because it stops the application.
// Operators then sign and submit the file with `synod change`. The first block follows from the members' reports, as
// for any patch (reconfigure/app-plan.ts).

import type { CommandUnknownOpts } from 'commander';
import { asHeight } from '../../protocol/base/types.ts';
import { HASH_PATTERN } from '../../protocol/chain/app.ts';
import { lowestPatchHeight } from '../reconfigure/app-plan.ts';
import { surveyCurrentEpoch } from '../reconfigure/control.ts';
import { addDraftCommand, draftChange } from '../reconfigure/member.ts';
import { usageError } from '../shared/errors.ts';

/** [APP-47] Adds `synod change app skip` to its parent command. */
export function addSkipCommand(parent: CommandUnknownOpts): void {
  addDraftCommand(parent, 'skip')
    .summary('draft a patch that skips a transaction which stops the application')
    .description(
      'Draft a patch that keeps one transaction from the application, in the block at which the applications have ' +
        'stopped and in all later blocks. Use this if `synod why` names a transaction. The transaction stays in the ' +
        'log, with the result `skipped`. Operators then sign and submit the file with `synod change`.',
    )
    .argument('<hash>', 'the SHA-256 of the transaction in hex, as `synod why` prints it')
    .action(async (given, options) => {
      const transaction = given.toLowerCase();
      if (!HASH_PATTERN.test(transaction))
        throw usageError('the hash must have 64 hex digits', 'Copy the hash from `synod why`.');

      const { epoch, reported } = await surveyCurrentEpoch(options);
      // If there is no such height, `draftChange` says why.
      const from = asHeight(lowestPatchHeight(epoch, reported ?? []) ?? 1);
      return draftChange(options, [{ change: 'skip-transaction', transaction, from, isUndo: false }]);
    });
}
