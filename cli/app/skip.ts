// `synod change app skip`: drafts the patch that leaves one transaction out, because it stops the application.
// Operators then sign and submit the file with `synod change`. The first block follows from the members' reports, as
// for any patch (reconfigure/app-plan.ts).

import type { CommandUnknownOpts } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { lowestPatchHeight } from '../reconfigure/app-plan.ts';
import { surveyCurrentEpoch } from '../reconfigure/control.ts';
import { addDraftCommand, draftChange } from '../reconfigure/member.ts';
import { parseHash } from '../shared/values.ts';

/** [APP-47] Adds `synod change app skip` to its parent command. */
export function addSkipCommand(parent: CommandUnknownOpts): void {
  addDraftCommand(parent, 'skip')
    .summary('draft a patch that skips a transaction which stops the application')
    .description(
      'On success, the file holds an unsigned patch that keeps one transaction from the application, from the block ' +
        'at which the applications have stopped. Use this if `synod why` names a transaction. The transaction stays ' +
        'in the log, with the result `skipped`. Operators then sign and submit the file with `synod change`.',
    )
    .argument('<hash>', 'the SHA-256 of the transaction in hex, as `synod why` prints it', parseHash)
    .action(async (hash, options) => {
      const transaction = toHex(hash);
      const { epoch, reported } = await surveyCurrentEpoch(options);
      // If there is no such height, `draftChange` says why.
      const from = asHeight(lowestPatchHeight(epoch, reported ?? []) ?? 1);
      return draftChange(options, [{ change: 'skip-transaction', transaction, from, isUndo: false }]);
    });
}
