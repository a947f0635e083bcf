// `synod change app switch`: drafts the epoch change that upgrades the application to another version, code or
// settings. Operators then sign and submit the file with `synod change`.
//
// The hash of the code is taken from the members' reports, and all members must report the same one, except those left
// behind by name. So the new code is installed first, and activated afterwards. This command loads no
// application code, so it is safe on a machine with an operator's key.
//
// A chain that forgets the ids of payments begins to keep them with the first ordinary switch at which every member
// can. A patch leaves that as it is, because it also changes blocks of the past. No switch ends the keeping.

import type { CommandUnknownOpts } from 'commander';
import { asHeight } from '../../protocol/base/types.ts';
import {
  canExecuteVersion,
  DEFAULT_APP_VERSION,
  isSameApp,
  KEEPS_IDS_OFFSET,
  namesKeptIds,
  toNamedVersion,
} from '../../protocol/chain/app.ts';
import type { Change } from '../../protocol/verify/verify.ts';
import { readAppSettings } from '../genesis/app-option.ts';
import { lowestPatchHeight } from '../reconfigure/app-plan.ts';
import { type EpochSurvey, surveyCurrentEpoch } from '../reconfigure/control.ts';
import { addDraftCommand, draftChange, parseName } from '../reconfigure/member.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice } from '../shared/output.ts';
import { integerParser } from '../shared/values.ts';

const define = (parent: CommandUnknownOpts) =>
  addDraftCommand(parent, 'switch')
    .summary('draft an upgrade of the application to a new version')
    .description(
      'On success, the file holds an unsigned change that activates new code, another version or new settings of ' +
        'the application. First ' +
        'install the new code on every member, and restart the application there. This command asks the members ' +
        'which code they have loaded, and records its hash. Operators then sign and submit the file with `synod ' +
        'change`. If every member runs a `Ledger` of a release that can, the chain also keeps the ids of payments ' +
        'for ever from then on.',
    )
    .argument(
      '[version]',
      'the version that executes the next blocks, one of the `versions` that the module exports (for `abci` 2 if ' +
        'the chain enforces `max_gas`, and for `evm` 2 if the settings schedule Amsterdam); to change only code or settings, give the current version; required unless you give --undo',
      integerParser(1, KEEPS_IDS_OFFSET / 8),
    )
    .option(
      '--settings <file>',
      'a JSON file with new settings for the application (default: keep the current settings)',
    )
    .option(
      '--patch',
      'use this if a bug has stopped the applications at some block: the new version then applies from that block ' +
        'on, and not only to future blocks; it also ends a split of the states; proofs from that block on are ' +
        'revoked, and the plan says whether any may exist',
    )
    .option(
      '--leave-behind <names...>',
      'continue although these members have not loaded the new code; they still vote on blocks, but execute none ' +
        'until the code is installed',
    )
    .option(
      '--undo',
      'cancel the last --patch or `change app skip`, if the nodes will not execute it because it would change ' +
        'a certified state; for an ordinary rollback, switch to the old version instead',
    );

type Options = OptionsOf<typeof define>;

export function addSwitchCommand(parent: CommandUnknownOpts): void {
  define(parent).action(async (version, options) => {
    if ((version === undefined) !== (options.undo === true)) throw usageError('give either a version or --undo');
    const current = await surveyCurrentEpoch(options);
    return draftChange(
      options,
      version === undefined ? buildUndoChanges(current) : [buildSwitchChange(version, current, options)],
    );
  });
}

/**
 * Returns the change to this version. Throws unless all members, except those left behind, report the same
 * code with that version.
 */
function buildSwitchChange(version: number, { epoch, reported }: EpochSurvey, options: Options): Change {
  const behind = (options.leaveBehind ?? []).map(parseName);
  const members = epoch.members.map(({ name }) => ({
    name,
    code: reported?.find((each) => each.name === name)?.app?.code,
  }));

  const unable = members.filter(({ code }) => code?.canKeepIds !== true).map(({ name }) => name);
  const keepsIds = namesKeptIds(epoch.app) || (unable.length === 0 && options.patch !== true);
  const named = toNamedVersion({ version, keepsIds });

  const needed = members.filter(({ name }) => !behind.includes(name)).map(({ code }) => code);
  const [first] = needed;
  const isConfirmed =
    first !== undefined &&
    needed.every((code) => code?.hash === first.hash && code.name === first.name && canExecuteVersion(code, named));
  if (!isConfirmed) {
    const words = members.map(({ name, code }) =>
      code === undefined
        ? `${name} reports no code`
        : `${name} has versions ${code.versions.join(', ')} in code ${code.hash.slice(0, 16)}${keepsIds && !code.canKeepIds ? ', but cannot keep ids for ever' : ''}`,
    );
    throw new CommandError({
      code: 'app-code-unconfirmed',
      sentence: `the members do not report one code with version ${version}: ${words.join('; ')}`,
      remedy:
        'Install the new code on each member and restart its application, or name the late members with ' +
        '--leave-behind. If no member reports any code, see `synod why`.',
    });
  }

  if (!keepsIds && unable.length > 0 && unable.length < members.length)
    printNotice(`the chain goes on forgetting ids, because ${unable.join(', ')} cannot keep them for ever`);

  const settings =
    options.settings === undefined ? (epoch.app ?? DEFAULT_APP_VERSION).settings : readAppSettings(options.settings);
  // If there is no such height, `draftChange` says why.
  const from = options.patch === true ? asHeight(lowestPatchHeight(epoch, reported ?? []) ?? 1) : null;
  return { change: 'set-app', app: { name: first.name, version: named, code: first.hash, settings }, from };
}

/** Returns the patch that cancels the last skip or switch, whichever is later. */
function buildUndoChanges({ epoch: { app }, documents }: EpochSurvey): Change[] {
  const before = app && documents.findLast((each) => !isSameApp(each.app, app));
  const skips = documents.slice((before?.epoch ?? 0) + 1).findLast((each) => each.skips)?.skips;
  if (skips !== undefined) return skips.map((skip) => ({ change: 'skip-transaction', ...skip, isUndo: !skip.isUndo }));

  if (app === undefined || before === undefined) throw usageError('there is no switch or skip to undo');
  const { from, ...earlier } = before.app ?? { ...app, ...DEFAULT_APP_VERSION, from: 1 };
  return [{ change: 'set-app', app: earlier, from: asHeight(from) }];
}
