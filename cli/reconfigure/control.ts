// `synod change`: shows, signs, combines and submits an epoch change. This is the main file of its
// folder.
//
// An epoch is a range of blocks with fixed members, keys, parameters and protocol. A control transaction ends one epoch
// and defines the next. It needs the signatures of several operators, who work for different organisations and may keep
// their keys offline. So the change travels as a file (shared/control-file.ts):
//   1. Draft: `party` (party.ts), `member`, `param` (both in member.ts) or `app switch` writes the unsigned file.
//   2. Sign: each operator runs `change sign`, which first shows the effects (epoch-plan.ts). `change combine` merges
//      copies that were signed in parallel.
//   3. Join: each new replica key signs too, with `change member promote`, to confirm that its replica has nearly
//      caught up.
//   4. Submit: anybody runs `change submit`, which gives the change to all members (submit-change.ts).
//
// These commands are safe because:
//   - The replicas check every change themselves. The plan calls the same rules, only to report a refusal earlier.
//   - The signed payload names the chain and the epoch, and a change runs at most once (EPO-34).
//   - `sign` refuses a change that would be invalid even with all signatures.
//   - `sign` refuses to remove the issuer of a member that stays, unless it is told to (issuer-plan.ts).
//   - `submit` sends nothing if it knows that the next epoch would have no quorum (next-quorum.ts).
//   - `submit` reports success only from a verified epoch proof, and never from a replica's answer.
//
// Example: operators sign "add east" and "remove north" for epoch 3, and submit both. If "add east" is ordered first,
// epoch 4 begins, and the other change is void. Its `submit` finds the different digest in the proof of epoch 4, and
// fails with `control-overtaken`.
//
// The other files: changes.ts lists past changes, grant.ts edits the allowlist of clients, and recover.ts ends an epoch
// whose members can no longer order anything.

import type { CommandUnknownOpts } from 'commander';
import { Command, Option } from 'commander';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { Authority } from '../../keys/authority.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { isValidAddress } from '../../protocol/epoch/address.ts';
import { controlFlaw, patchStartHeight, recoveryIn } from '../../protocol/epoch/control.ts';
import { epochMismatch } from '../../protocol/epoch/successor.ts';
import type { Change, Control, EpochChain, EpochDocument } from '../../protocol/verify/verify.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { checkNetworkHealth } from '../shared/check-health.ts';
import { loadNodeReaderKey } from '../shared/clients.ts';
import {
  CHANGE_FILE,
  type ControlFile,
  combineControls,
  fileKindOf,
  readControlFile,
  toWireOrder,
  updateControlFile,
  writeControlFile,
} from '../shared/control-file.ts';
import { checkDriverSwitch } from '../shared/driver-trial.ts';
import { addEpochProofsOrThrow, loadEpochs } from '../shared/epochs-file.ts';
import { CommandError, EXIT, usageError } from '../shared/errors.ts';
import { fromCheckedHex } from '../shared/input-files.ts';
import { openSigningKey, signWithOption } from '../shared/key-files.ts';
import {
  announceDefaultTarget,
  type Endpoint,
  findGenesis,
  locateNetworkFiles,
  type Network,
  networkCommand,
  readNetwork,
} from '../shared/network.ts';
import { collectValues, type OptionsOf, passphraseFileOption, timeoutOption } from '../shared/options.ts';
import { printNotice, writeJson, writeLine } from '../shared/output.ts';
import { overwriteOption, planOutput } from '../shared/output-files.ts';
import type { PartyFile } from '../shared/party-files.ts';
import { keepPartyFiles, readKeptPartyFiles, readPartyFiles } from '../shared/party-record.ts';
import { fetchEpochsFromAll, longestEpochChain } from '../shared/replica-epochs.ts';
import { fetchGrants, fetchStatus } from '../shared/replica-http.ts';
import { hasRecovery, refuseIfHistoryGoesOn } from '../shared/running-histories.ts';
import { integerParser } from '../shared/values.ts';
import { findKeptIdsProblem, findPatchProblem } from './app-plan.ts';
import {
  type AccessSurvey,
  describeEffects,
  describeNextStep,
  describePlan,
  type EpochPlan,
  nextHeight,
  planEpochChange,
  type ReportedHeight,
  type SecondSample,
} from './epoch-plan.ts';
import { issuerOfOption, requireConfirmedIssuerRemovals } from './issuer-plan.ts';
import { requireQuorumInNextEpoch } from './next-quorum.ts';
import { submitChange } from './submit-change.ts';

export interface EpochSurvey extends AccessSurvey {
  readonly genesis: Genesis;
  readonly epoch: EpochDocument;
  /** The replicas' heights. Null if the command works offline. */
  readonly reported: readonly ReportedHeight[] | null;
  /** A second sample, if a replica must catch up. */
  readonly later: SecondSample | null;
}

/** Returns a new command that checks a change against the current epoch. */
export const epochCommand = (name: string) =>
  networkCommand(name).option(
    '--height <height>',
    'only for the check of the change: assume that it is ordered in the block at this height; this does not schedule ' +
      'the change (default: the next block, or 1 if no replica can be asked)',
    integerParser(1),
  );

export type EpochOptions = OptionsOf<typeof epochCommand> & { readonly json?: true };

/**
 * [REC-32] A recovery is judged for the epoch that its own file proves.
 * The members cannot be asked, because they are stopped.
 */
async function surveyEpochForChange(
  file: string,
  { body, annex }: ControlFile,
  options: EpochOptions,
  givenFiles: readonly PartyFile[],
): Promise<EpochSurvey> {
  if (annex === undefined) return surveyCurrentEpoch(options, body.changes, givenFiles);
  const { genesis } = findGenesis(options);
  const epochs = loadEpochsOfRecovery(file, genesis, annex.links);
  const partyFiles = withKeptPartyFiles(options, givenFiles);
  return { genesis, epoch: epochs.last, documents: epochs.documents, partyFiles, reported: null, later: null };
}

function loadEpochsOfRecovery(file: string, genesis: Genesis, links: readonly string[]): EpochChain {
  const epochs = loadEpochs(genesis, undefined);
  addEpochProofsOrThrow(file, links.map(fromCheckedHex), epochs);
  return epochs;
}

/** Returns the current epoch, from the files at hand and from the members. */
export async function surveyCurrentEpoch(
  options: EpochOptions,
  changes: readonly Change[] = [],
  givenFiles: readonly PartyFile[] = [],
): Promise<EpochSurvey> {
  const localNetwork = readNetwork(options);
  const { genesis, epochsFile, endpoints } = localNetwork;
  const partyFiles = withKeptPartyFiles(options, givenFiles);

  // An operator's machine may be offline.
  const isOnline = endpoints.length > 0 || localNetwork.replicas.some(({ isGiven }) => isGiven);
  if (!isOnline)
    return {
      genesis,
      epoch: localNetwork.epochs.last,
      documents: localNetwork.epochs.documents,
      partyFiles,
      reported: null,
      later: null,
    };

  const fetched = await fetchEpochsFromAll(endpoints, genesis);
  const network = { ...localNetwork, epochs: longestEpochChain(localNetwork.epochs, fetched) };
  const { reported, later } = await sampleHeights(network, changes);
  const { last: epoch, documents } = network.epochs;

  const hasNoAnswer = fetched.every((each) => each === null) && reported.every(({ height }) => height === null);
  if (hasNoAnswer)
    printNotice(
      `no replica says which epoch it is: judged for epoch ${epoch.epoch}, ${epochsFile === undefined ? 'that of the genesis document' : `the last in ${epochsFile}`}`,
    );
  if (options.height === undefined && reported.every((each) => each.height === null))
    printNotice('no replica says how far it is: judged as if for the first block (--height says otherwise)');

  return {
    genesis,
    epoch,
    documents,
    partyFiles,
    reported,
    later,
    grants: epoch.issuers && (await fetchGrants(endpoints, FIRST_ANSWER_MS)),
  };
}

const withKeptPartyFiles = (options: EpochOptions, given: readonly PartyFile[]): PartyFile[] => [
  ...readKeptPartyFiles(locateNetworkFiles(options).genesisFile),
  ...given,
];

/** Adds the files to those that this machine keeps. Call it last, because it may give up root's rights. */
export async function keepPartyFilesOrWarn(options: EpochOptions, files: readonly PartyFile[]): Promise<void> {
  if (files.length === 0) return;
  await keepPartyFiles(locateNetworkFiles(options).genesisFile, files).catch((error: unknown) =>
    printNotice(`warning: the party file is not kept here (${errorMessageOf(error)}); see \`synod node party add\``),
  );
}

const partiesOption = () =>
  new Option(
    '--parties <file>',
    "a signed party file that this machine does not keep yet, such as a newcomer's, or a genesis.parties.json; " +
      "the plan names the issuers' firms from these files; repeat for several",
  ).argParser(collectValues);

export const assumedHeightOf = ({ reported }: EpochSurvey, { height }: Pick<EpochOptions, 'height'>) =>
  height === undefined ? nextHeight(reported) : asHeight(height);

export function changeCommand(drafts: readonly CommandUnknownOpts[]) {
  const control = new Command('change')
    .summary('change the members, the parameters or the application')
    .description(
      'Draft, review, sign and submit a reconfiguration (an epoch change). An epoch is a range of blocks with fixed ' +
        'members and parameters, and each reconfiguration begins a new one. `synod change party`, `member`, `param` and ' +
        '`app switch` draft the change as a file. Enough operators, by default a quorum, then sign the file ' +
        'with their operator keys, and anybody submits it.',
    )
    .addHelpText(
      'after',
      `
The operators exchange only the file, and never their keys. Each operator reviews the
file, signs it and passes it on. Operators may also sign separate copies, which \`change combine\` merges.

Examples:
  $ synod change show add-east.json --network net/genesis.json
  $ synod change sign add-east.json --key operators/north.key --network net/genesis.json
  $ synod change combine add-east.json copy-of-south.json --out add-east-signed.json`,
    );

  for (const draft of drafts) control.addCommand(draft);
  control.addCommand(
    epochCommand('show')
      .summary('show the effects of a change, and who has signed it')
      .description(
        'On success, the change has all signatures that it needs, and is valid in the newest epoch that this host ' +
          'knows. The command shows the effects, and which operators have signed. The exit code is 3 if the replicas ' +
          'would refuse the file as it is.',
      )
      .argument(
        '<file>',
        'the file with the change, as `synod change party`, `member`, `param` or `app switch` wrote it',
      )
      .addOption(partiesOption())
      .option('--json', 'print JSON')
      .action(showChange),
  );

  control.addCommand(defineSign().action(signChange));
  control.addCommand(defineSubmit().action(submitChangeFile));
  control
    .command('combine')
    .summary('merge the signatures of several copies of one change')
    .description('On success, the new file has the signatures of all these copies of one change, and none is damaged.')
    .argument('<files...>', 'the signed copies')
    .requiredOption('--out <file>', 'write the change with all signatures to this new file')
    .addOption(overwriteOption(CHANGE_FILE))
    .action(combineChangeFiles);
  return control;
}

async function showChange(
  file: string,
  options: EpochOptions & { readonly parties?: readonly string[] },
): Promise<void> {
  const control = readControlFile(file);
  const survey = await surveyEpochForChange(
    file,
    control,
    options,
    (options.parties ?? []).flatMap((each) => readPartyFiles(each)),
  );
  await showPlan(planSurveyedChange(control, survey, options), options);
}

export const planSurveyedChange = (control: Control, survey: EpochSurvey, options: EpochOptions): EpochPlan =>
  planEpochChange(survey.epoch, control, assumedHeightOf(survey, options), survey.reported, survey.later, survey);

/** Prints the plan. Sets exit code 3 if the change would be refused as it is. */
export async function showPlan(plan: EpochPlan, options: EpochOptions): Promise<void> {
  if (plan.refusals.length > 0) process.exitCode = EXIT.notProved;
  await (options.json === true ? writeJson(plan) : writeLine(describePlan(plan)));
}

const defineSign = () =>
  epochCommand('sign')
    .summary('sign a change with your operator key')
    .description(
      'On success, the file has your signature as an operator, and the change is valid once all others have signed. ' +
        'The command prints the effects, but does not ask for confirmation, so review the file with `synod change ' +
        'show` first. To sign offline, give the genesis file as --network, and add --epochs if the network has been ' +
        'reconfigured before.',
    )
    .argument('<file>', 'the file with the change; the signature is added to this file, unless you give --out')
    .requiredOption('--key <file>', "your operator key file, which is not the replica's key")
    .addOption(passphraseFileOption())
    .addOption(signWithOption())
    .addOption(partiesOption())
    .addOption(issuerOfOption())
    .option('--out <file>', 'write the signed change to this new file, and leave the original unchanged')
    .option('--force', 'sign a recovery even if the network still orders, or has blocks that the recovery gives up')
    .addOption(overwriteOption(CHANGE_FILE));

async function signChange(file: string, options: OptionsOf<typeof defineSign>): Promise<void> {
  const control = readControlFile(file);
  const output = planOutput('--out', options.out, { kind: fileKindOf(control), overwrite: options.overwrite });
  requireValidAddresses(control);
  announceDefaultTarget(options);
  const givenFiles = (options.parties ?? []).flatMap((each) => readPartyFiles(each));
  const survey = await surveyEpochForChange(file, control, options, givenFiles);
  const { epoch } = survey;

  const plan = planSurveyedChange(control, survey, options);
  printNotice(describeEffects(plan));
  // The change would be refused even with all signatures.
  if (plan.after === null) throw changeRefusedError(plan.refusals[0]);
  requireConfirmedIssuerRemovals(plan.issuers, options.issuerOf);
  await checkAppSwitch(survey, control);
  await checkRecoveryIsNeeded(file, control, options);

  const key = await openSigningKey(options);
  const { publicKey } = key;
  const member = epoch.members.find(
    ({ operatorKey }) => operatorKey !== undefined && equalBytes(operatorKey, publicKey),
  );
  const operators = epoch.members.flatMap(({ name, operatorKey }) => (operatorKey === undefined ? [] : name));
  if (member === undefined)
    throw new CommandError({
      code: 'operator-unknown',
      sentence: `${toHex(publicKey)} is not an operator's key in epoch ${epoch.epoch}`,
      remedy: `The operators are those of ${operators.join(', ') || 'nobody'}.`,
    });

  const others = control.signatures.filter(({ operatorKey }) => !equalBytes(operatorKey, publicKey));
  const signature = await new Authority(key).signControl(epoch.chainId, control.digest);
  const signatures = [...others, { operatorKey: publicKey, signature }];
  const signed = toWireOrder({ ...control, signatures });
  requireIntactSignatures(file, signed);

  await (output === undefined ? updateControlFile(file, signed) : writeControlFile(output, signed));
  await writeLine(
    `signed for ${member.name}: ${signatures.length} of ${plan.soleSigner === member.name ? signatures.length : plan.signatures.need} signatures in ${options.out ?? file}`,
  );
  printNotice(describeNextStep(planSurveyedChange(signed, survey, options), options.out ?? file));
  await keepPartyFilesOrWarn(options, givenFiles);
}

/** [REC-47] A signature cannot be taken back, and a signed recovery can stop the network (REC-35). */
async function checkRecoveryIsNeeded(file: string, control: ControlFile, options: OptionsOf<typeof defineSign>) {
  const recovery = recoveryIn(control.body);
  if (recovery === null) return;

  const { genesis } = findGenesis(options);
  const step = {
    genesis,
    epochs: loadEpochsOfRecovery(file, genesis, control.annex?.links ?? []),
    config: locateNetworkFiles(options).config,
    replicas:
      options.replica?.flatMap(({ name, url }) => (name !== null && /^ws/i.test(url) ? { name, url } : [])) ?? [],
    spares: (history: EpochChain) => hasRecovery(history, control.digest),
    base: decodeHeader(recovery.header)?.height,
  };
  await refuseIfHistoryGoesOn(step, options.force === true, 'Nothing was signed.');
}

/** [EPO-40] Throws if the change gives a member an invalid address. The replicas would accept that change. */
export function requireValidAddresses({ body }: Control): void {
  for (const change of body.changes)
    if ('address' in change && change.address !== null && !isValidAddress(change.address))
      throw usageError(
        `the new address of ${change.name}, ${change.address}, is not a valid URL`,
        'Nothing was signed. Have the change drafted again, with a correct host and a port up to 65535.',
      );
}

/**
 * Throws if the members' reports show that they would not follow a patch in this change, or if a driver
 * cannot follow its settings. An operator who is offline has no reports, so `submit` checks again.
 */
export async function checkAppSwitch({ genesis, epoch, reported }: EpochSurvey, control: Control): Promise<void> {
  if (epochMismatch(epoch, control, null) !== null) return;

  const idsProblem = findKeptIdsProblem(epoch, control.body.changes, reported);
  if (idsProblem !== null)
    throw new CommandError({
      code: 'app-code-unconfirmed',
      sentence: idsProblem,
      remedy: 'Upgrade synod on every member, restart the applications, and write the switch again with this release.',
    });

  const offers = reported?.map(({ app }) => app?.code?.versions ?? []) ?? null;
  for (const change of control.body.changes) {
    if (change.change !== 'set-app') continue;
    const apps = { first: genesis.initial.app, current: epoch.app, next: change.app };
    await checkDriverSwitch(apps, offers, quorumsOf(epoch).quorum);
  }

  const sentence = reported && findPatchProblem(epoch, control.body.changes, reported);
  const remedy =
    'If the applications work, skip nothing, and switch without --patch. Otherwise see `synod why`, and write the patch again.';
  if (sentence !== null) throw new CommandError({ code: 'app-patch-refused', sentence, remedy });
}

export function changeRefusedError(
  first: { readonly code: string; readonly field: string; readonly problem: string } | undefined,
): CommandError {
  return new CommandError({
    refused: first?.code ?? 'control-refused',
    sentence: `the replicas would refuse it: ${first?.field ?? ''}: ${first?.problem ?? ''}`,
    remedy: 'Nothing was signed or written. docs/reference/errors.md says what each refusal means.',
  });
}

/** Throws if a signature in the file is not valid. The replicas refuse a change with even one of those. */
function requireIntactSignatures(file: string, control: Control): void {
  const flaw = controlFlaw(native, control.body.chainId, control);
  if (flaw === null) return;
  throw new CommandError({
    refused: flaw.refused,
    sentence: `${file} has a signature or a new key that is not valid`,
    remedy: 'Nothing was written. `synod change show` names the entry. Take another copy, or have that key sign again.',
  });
}

async function combineChangeFiles(
  files: readonly string[],
  { out, overwrite }: { readonly out: string; readonly overwrite?: true },
): Promise<void> {
  const controls = files.map(readControlFile);
  const combined = combineControls(controls);
  if ('differs' in combined)
    throw usageError(`${files[combined.differs]} is not the same change as ${files[0]}`, 'Combine copies of one file.');
  // A damaged signature in a later copy would replace the sound one.
  for (const [index, control] of controls.entries()) requireIntactSignatures(files[index]!, control);
  await writeControlFile(planOutput('--out', out, { kind: fileKindOf(combined), overwrite }), combined);
  await writeLine(`${combined.signatures.length} signatures and ${combined.joins.length} joins in ${out}`);
}

const defineSubmit = () =>
  networkCommand('submit')
    .summary('submit a signed change, and wait until it takes effect')
    .description(
      'On success, the change has taken effect, and no later change has undone it. The command sends it to every ' +
        'member that this host can reach. This needs no key, so anybody can do it. The command first asks the members ' +
        'of the next epoch, and sends nothing if it knows that fewer than a quorum of them would vote. A member that ' +
        'it cannot ask gives only a warning.',
    )
    .argument('<file>', 'the file with the signed change')
    .addOption(timeoutOption('how long to wait for the change to take effect', '30s'))
    .option('--force', 'submit the change even if the next epoch would have no quorum, and so would order nothing');

async function submitChangeFile(file: string, options: OptionsOf<typeof defineSubmit>): Promise<void> {
  const control = readControlFile(file);
  announceDefaultTarget(options);
  const localNetwork = readNetwork(options);
  if (control.body.changes.some((change) => change.change === 'set-app' || patchStartHeight(change) !== null))
    await checkAppSwitch(await surveyCurrentEpoch(options), control);

  // A given address adds to those of the other members.
  const replicas = [...localNetwork.replicas, ...readNetwork({ ...options, replica: [] }).replicas];
  const network = { ...localNetwork, replicas };
  if (options.force !== true) await requireQuorumInNextEpoch(control, network);

  const began = await submitChange(control, network, options.timeout);
  await writeLine(describeNewEpoch(began));
}

const describeNewEpoch = ({ epoch, start, members }: EpochDocument): string =>
  `epoch ${epoch} began at height ${start.height}: ${members.map(({ name }) => name).join(', ')}`;

/** The time between the two samples. */
const SAMPLE_INTERVAL_MS = 1_000;

/**
 * [CON-7] Members count by their signed reports. Future members, and those that cannot be asked for one, count by their
 * HTTP APIs. So do all members if no report arrives, because this host may reach only those APIs.
 * Omits those without any address, because they may not be down.
 */
async function fetchHeights(network: Network): Promise<readonly ReportedHeight[]> {
  const { members, head } = (await checkNetworkHealth(network, await loadNodeReaderKey(network), FIRST_ANSWER_MS, true))
    .overview;
  // A liar's height would make the change expire at once, or never begin.
  const heightMax = isByzantine(network.epochs.last.protocol) ? head.height : Number.POSITIVE_INFINITY;
  const signed = (members.some(({ own }) => own !== null) ? members : [])
    .filter(({ problem }) => problem !== 'no-address' && problem !== 'read-refused')
    .map(({ name, own, height }) => ({ name, app: own?.app, height: own && Math.min(height ?? 0, heightMax) }));

  const isSigned = ({ name }: Endpoint | ReportedHeight) => signed.some((each) => each.name === name);
  const others = network.endpoints
    .filter((each) => !isSigned(each))
    .map((each) => fetchHeightOverHttp(each, network.genesis));
  return [...signed, ...(await Promise.all(others)).flat().filter((each) => !isSigned(each))];
}

async function fetchHeightOverHttp({ name, api }: Endpoint, { chainId }: Genesis): Promise<ReportedHeight[]> {
  if (api === null) return [];
  const status = await fetchStatus(api, FIRST_ANSWER_MS);
  const isOurs = status?.chain.chainId === toHex(chainId);
  // A replica that was given by address reports its own name.
  if (isOurs && (name === null || name === status.node.name))
    return [{ name: status.node.name, height: status.height }];

  if (status !== null)
    printNotice(`${api.url}: ${isOurs ? 'another replica' : 'a replica of another network'} answers there`);
  else if (name === null) printNotice(`${api.url}: no replica answers there`);
  return name === null ? [] : [{ name, height: null }];
}

/** `later` is a second sample if the holder of a new key answers, otherwise null. */
async function sampleHeights(
  network: Network,
  changes: readonly Change[],
): Promise<{ readonly reported: readonly ReportedHeight[]; readonly later: SecondSample | null }> {
  const began = performance.now();
  const reported = await fetchHeights(network);

  const getsNewKey = (name: string) => changes.some((change) => 'publicKey' in change && change.name === name);
  if (!reported.some(({ name, height }) => height !== null && getsNewKey(name))) return { reported, later: null };

  await new Promise((resolve) => setTimeout(resolve, Math.max(0, began + SAMPLE_INTERVAL_MS - performance.now())));
  const seconds = (performance.now() - began) / 1000;
  return { reported, later: { seconds, reported: await fetchHeights(network) } };
}
