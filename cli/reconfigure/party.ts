// `synod change party`: drafts the one change with which a firm joins, leaves, or takes another firm's place.
//
// A firm is three things on the chain: a member, its operator key, and usually an issuer. Separate changes would each
// need all signatures, and between them a firm that has left could still admit users. So one control transaction holds
// `remove-member`, `add-member` and `set-issuers`. The rules check only the epoch after all three (EPO-5), so a
// network of four never has three members or five.
//
// The keys come from signed party files: the newcomer's is given, and the leaver's is kept (shared/party-record.ts).
// The result is an ordinary change file, which control.ts takes through its further steps.

import { Command, Option } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import type { Party } from '../../keys/party.ts';
import { NAME_PATTERN } from '../../protocol/chain/genesis.ts';
import type { Change } from '../../protocol/verify/verify.ts';
import { usageError } from '../shared/errors.ts';
import { fromCheckedHex } from '../shared/input-files.ts';
import { resolvePublicKey } from '../shared/key-files.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { readPartyFile } from '../shared/party-files.ts';
import { membershipOf } from '../shared/party-record.ts';
import { type EpochSurvey, keepPartyFilesOrWarn } from './control.ts';
import { findIssuersOfMember, issuerOfOption } from './issuer-plan.ts';
import { addDraftCommand, type DraftOptions, draftChange, draftPromise, editIssuers } from './member.ts';

const LEAVER = 'the name of the member that leaves, or its signed party file';
const NEWCOMER = 'the party file of the new firm, as `synod genesis sign` has left it';

const leaverIssuerOption = () =>
  new Option(
    '--issuer <key>',
    'the issuer of the firm that leaves, if no party file names it, as a key file or a public key in hex; "none" if ' +
      'the firm has no issuer of its own',
  );

export function partyCommand() {
  const party = new Command('party')
    .summary('draft the one change with which a firm joins, leaves or is replaced')
    .description(
      "Draft one reconfiguration for a firm's member, operator key and issuer together, from signed party files. " +
        'These commands change nothing in the network: they write a file, which operators then sign and submit with ' +
        '`synod change`.',
    )
    .addHelpText(
      'after',
      `
The new firm's node first catches up as an observer, and signs last, with \`synod change member promote\`.
docs/manual/change-members.md has all steps.

Examples:
  $ synod change party add delta.json --network /var/lib/synod --out add.json
  $ synod change party remove east --network /var/lib/synod --plan
  $ synod change party replace east delta.json --network /var/lib/synod --out replace.json`,
    );

  addDraftCommand(party, 'add')
    .summary('draft a change that adds a firm')
    .description(draftPromise('adds the member, the operator key and the issuer that a party file names'))
    .argument('<newcomer>', NEWCOMER)
    .action((newcomer, options) => draftPartyChange({ newcomer }, options));

  addDraftCommand(party, 'remove')
    .summary('draft a change that removes a firm')
    .description(
      draftPromise(
        "removes a member, its operator key and its issuer, which ends the grants of the firm's users",
        'An issuer that the firm shares with another member stays.',
      ),
    )
    .argument('<leaver>', LEAVER)
    .addOption(leaverIssuerOption())
    .addOption(issuerOfOption())
    .action((leaver, options) => draftPartyChange({ leaver }, options));

  addDraftCommand(party, 'replace')
    .summary('draft a change that replaces one firm by another')
    .description(
      draftPromise(
        'does both `change party remove` and `change party add`',
        'The number of members stays the same, so this also works in the smallest network.',
      ),
    )
    .argument('<leaver>', LEAVER)
    .argument('<newcomer>', NEWCOMER)
    .addOption(leaverIssuerOption())
    .addOption(issuerOfOption())
    .action((leaver, newcomer, options) => draftPartyChange({ leaver, newcomer }, options));
  return party;
}

interface PartyArguments {
  /** A name, or the path of a party file. */
  readonly leaver?: string;
  /** The path of a party file. */
  readonly newcomer?: string;
}

async function draftPartyChange(
  given: PartyArguments,
  options: DraftOptions & { readonly issuer?: string },
): Promise<void> {
  const newcomerFile = given.newcomer === undefined ? undefined : readPartyFile(given.newcomer);
  const leaverFile =
    given.leaver === undefined || NAME_PATTERN.test(given.leaver) ? undefined : readPartyFile(given.leaver);
  const newcomer = newcomerFile?.party;
  const leaver = leaverFile?.party.name ?? given.leaver;
  const partyFiles = [leaverFile, newcomerFile].filter((file) => file !== undefined);

  // The removal comes first, so that the newcomer may take the leaver's name.
  const changes: Change[] = [];
  if (leaver !== undefined) changes.push({ change: 'remove-member', name: leaver });
  if (newcomer !== undefined) changes.push(addMemberChange(newcomer));

  await draftChange(options, changes, {
    partyFiles,
    signFlags: given.newcomer === undefined ? [] : ['--parties', given.newcomer],
    furtherChanges: (survey) => {
      // Anybody can sign a file with new keys under the name of another member.
      if (leaverFile !== undefined && membershipOf(leaverFile.party, survey.documents) !== 'current')
        throw usageError(
          `${given.leaver} does not have the keys of the member ${leaver} in epoch ${survey.epoch.epoch}`,
          'Give the name of the member that leaves, in place of this file.',
        );
      return changeIssuers(survey, leaver, newcomer, options.issuer);
    },
  });
  if (options.out === undefined) return;

  if (given.newcomer !== undefined && newcomer?.issuer !== undefined)
    await writeLine(commandLine`last, at each other node: synod node party add ${given.newcomer} --network NODE`);
  await keepPartyFilesOrWarn(options, partyFiles);
}

const addMemberChange = ({ name, publicKey, operatorKey, address }: Party): Change => ({
  change: 'add-member',
  name,
  publicKey: fromCheckedHex(publicKey),
  operatorKey: fromCheckedHex(operatorKey),
  address,
});

/** Returns the change of the issuers that goes with this change of the members, or none if the list stays. */
function changeIssuers(
  survey: EpochSurvey,
  leaver: string | undefined,
  newcomer: Party | undefined,
  givenIssuer: string | undefined,
): Change[] {
  const present = (survey.epoch.issuers ?? []).map(toHex);
  // The plan refuses an unknown name.
  if (leaver !== undefined && !survey.epoch.members.some(({ name }) => name === leaver)) return [];
  // The first issuer would close the chain to all present users.
  if (present.length === 0) {
    if (newcomer?.issuer !== undefined) printNotice(`the chain is open, so the issuer of ${newcomer.name} is left out`);
    return [];
  }

  if (newcomer !== undefined && newcomer.issuer === undefined)
    printNotice(`the party file of ${newcomer.name} names no issuer, so its users need grants from another issuer`);
  const add = newcomer?.issuer === undefined || present.includes(newcomer.issuer) ? [] : [newcomer.issuer];
  const leaving = leaver === undefined ? [] : findIssuersOfLeaver(survey, leaver, givenIssuer);
  const remove = leaving.filter((issuer) => issuer !== newcomer?.issuer);
  return add.length + remove.length === 0 ? [] : [editIssuers(survey.epoch, { add, remove })];
}

/** [FND-11] Returns the issuers that belong to this member alone, and the given one. Throws rather than guess. */
function findIssuersOfLeaver({ documents, partyFiles }: EpochSurvey, name: string, given?: string): string[] {
  const { own, possible } = findIssuersOfMember(documents, partyFiles, name);
  if (given !== undefined) return given === 'none' ? own : [...new Set([...own, toHex(resolvePublicKey(given))])];

  if (possible.length === 0) return own;
  throw usageError(
    `no party file here says which issuer belongs to ${name}`,
    'Give its signed party file in place of its name, or add --issuer KEY or --issuer none. ' +
      '`synod node party list` shows the issuers without a firm.',
  );
}
