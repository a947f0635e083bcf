// The texts for the pause reasons of an application: why a node does not give it the next block, and what its operators
// can do. hosting/ decides when to pause.
//
// The node's application service and the diagnosis (words.ts) share these texts. A reason's text has no subject, and
// follows "the application of node-1".

import type { Action } from './causes.ts';
import type { PauseReason } from './schema.ts';

export const pauseSentences: Record<PauseReason, string> = {
  version: 'waits, because its code lacks the version of the next block',
  code: 'waits, because the operators have not signed its code',
  overtaken: 'has executed blocks to which a patch has since given another version or a skip',
  patch: 'does not follow the patch, which begins below a state that may be certified',
  contradicts: 'computes another state than its node has signed or seen certified, so nothing is signed',
};

const rebuild = 'stop the node, run `synod app set-aside`, and start again';

/** words.ts puts the members' names in the place of `{all}`. */
export const codeRemedies: Record<NonNullable<Action['about']>, string> = {
  version: 'give {all} the code that `synod change list` or the genesis document names, and restart the application',
  code: 'have the operators sign the new code (`synod change app switch`), or give {all} the signed code and restart the application',
  overtaken: `at {all}: ${rebuild}`,
  patch:
    'check again in a minute; if all members run and no state is certified by then, undo the patch (`synod change app switch --undo`)',
  contradicts: `give {all} code that executes old blocks as before (\`synod app check\`); then ${rebuild}; if no state has a quorum, have \`synod change app switch VERSION --patch\` signed`,
  stopped:
    'read the error in the logs of {all}; if one block stops every application, check again in a few minutes for a transaction to skip, or install code with a new version, and have `synod change app switch VERSION --patch` signed',
  skip: 'run `synod change app skip {transaction} --out skip.json`, and have the operators sign and submit that file (`synod change`)',
  unnamed:
    'give {all} the same code as the others; before an upgrade, name the application (`synod change app switch`)',
};
