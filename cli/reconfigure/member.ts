// `synod change member` and `synod change param`: draft an epoch change. control.ts explains the
// steps that follow.
//
// Each subcommand only turns its arguments into a list of changes. `draftChange` then finds the current epoch, and
// either prints the plan or writes an unsigned file. It writes no file for a change that would be refused even with all
// signatures. Nothing here changes the network: replicas are only asked for their status.
//
// `change member promote` is the exception: it signs an existing file with a new replica key. The signature shows that
// somebody holds the key, and states the height that the new replica has reached.

import { Argument, Command, type CommandUnknownOpts } from 'commander';
import { z } from 'zod';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import * as schemas from '../../daemon/http/schemas.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { signJoin } from '../../keys/join.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { protocols } from '../../protocol/base/modes.ts';
import type { Height } from '../../protocol/base/types.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { ISSUERS_MAX, NAME_PATTERN, parameterNames } from '../../protocol/chain/genesis.ts';
import { isValidAddress } from '../../protocol/epoch/address.ts';
import { isRulesStatementValid } from '../../protocol/epoch/control.ts';
import { type EpochDocument, lastAgreedEpoch } from '../../protocol/epoch/document.ts';
import { type Change, encodeControlBody } from '../../protocol/verify/verify.ts';
import { MEMBERS_MAX } from '../../protocol/wire/fields.ts';
import type { ControlFile } from '../shared/control-file.ts';
import {
  CHANGE_FILE,
  readControlFile,
  toWireOrder,
  updateControlFile,
  writeControlFile,
} from '../shared/control-file.ts';
import { usageError } from '../shared/errors.ts';
import { fromCheckedHex, readJsonFile } from '../shared/input-files.ts';
import { openKeyFile, resolvePublicKey } from '../shared/key-files.ts';
import { type NetworkSelection, readNetwork } from '../shared/network.ts';
import { collectValues, type OptionsOf, passphraseFileOption } from '../shared/options.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { overwriteOption, planOutput } from '../shared/output-files.ts';
import type { PartyFile } from '../shared/party-files.ts';
import { fetchStatus } from '../shared/replica-http.ts';
import { integerParser, parseOrThrow } from '../shared/values.ts';
import { appWarnings } from './app-plan.ts';
import {
  assumedHeightOf,
  changeRefusedError,
  checkAppSwitch,
  type EpochSurvey,
  epochCommand,
  planSurveyedChange,
  requireValidAddresses,
  showPlan,
  surveyCurrentEpoch,
} from './control.ts';
import { describeLoneLimit } from './epoch-plan.ts';
import {
  issuerOfFlags,
  issuerOfOption,
  requireConfirmedIssuerRemovals,
  requireNoIssuerLeftBehind,
  requireOperatorIsNoIssuer,
} from './issuer-plan.ts';

/**
 * The default validity of a change, in blocks:
 * months even if a faulty member makes a thousand blocks a second to let the change expire.
 */
const VALID_BLOCKS = 10_000_000_000;

/** A draft with one of these prints all warnings of its plan, because it changes who votes or who admits users. */
const MEMBERSHIP_CHANGES: readonly Change['change'][] = ['add-member', 'remove-member', 'set-issuers'];

/** Adds a command that writes a change, and returns it. */
export function addDraftCommand(parent: CommandUnknownOpts, name: string) {
  const command = epochCommand(name);
  parent.addCommand(command);
  return command
    .option(
      '--valid-until <height>',
      'the change expires if it is not ordered by this block height (default: ten billion blocks from now)',
      integerParser(1),
    )
    .option('--out <file>', 'write the unsigned change to this new file; either --out or --plan is required')
    .addOption(overwriteOption(CHANGE_FILE))
    .option(
      '--plan',
      'dry run: write no file, but show the effects of the change and whether the replicas would refuse it',
    )
    .option('--json', 'print JSON');
}

/** Returns the description of a command that writes a change. */
export const draftPromise = (effect: string, details = ''): string =>
  `On success, the file has a change that, once it is signed and submitted, ${effect}. ${details}`.trimEnd();

export type DraftOptions = OptionsOf<typeof addDraftCommand> & { readonly issuerOf?: readonly string[] };

const keyArgument = 'a key file or a public key in hex';

export function memberCommand() {
  const member = new Command('member')
    .summary('draft a change of the members, their keys or their addresses')
    .description(
      'Draft a reconfiguration of the members. These commands change nothing in the network: ' +
        'they write a file, which operators then sign and submit with `synod change`. Each member has a replica ' +
        'key, with which its node votes, and usually an operator key, with which a person approves changes. If a ' +
        'firm joins or leaves with its issuer, use `synod change party`.',
    )
    .addHelpText(
      'after',
      `
A change that brings in a new replica key also needs a signature of that key. Add it last, with \`synod change member
promote\`, when the new replica has nearly caught up.

Examples:
  $ synod change member add east --key east/replica.key --operator east-operator.key --address ws://10.0.0.5:7000 \\
      --network net/genesis.json --plan
  $ synod change member add east --key east/replica.key --operator east-operator.key --address ws://10.0.0.5:7000 \\
      --network genesis.json --replica http://10.0.0.1:8000 --replica http://10.0.0.5:8000 --plan
  $ synod change member remove north --network net --out remove-north.json
  $ synod change member rotate south --key new-south.key --network net/genesis.json --out rotate-south.json
  $ synod change member promote add-east.json --key east/replica.key --at 12345`,
    );

  addDraftCommand(member, 'add')
    .summary('draft a change that adds a member')
    .description(
      draftPromise(
        'adds a voting member',
        'Then start the new node with `synod start --observe`, and let the operators sign the file with `synod change ' +
          'sign`. When the new node has caught up, sign the file with its key too, using `synod change member ' +
          'promote`. The member is added only when you finally run `synod change submit`.',
      ),
    )
    .argument('<name>', 'the name of the new member: 1 to 32 of a-z, 0-9 and -')
    .requiredOption('--key <key>', `the new member's replica key, as ${keyArgument}`)
    .option(
      '--operator <key>',
      `the new member's operator key, as ${keyArgument}; without one, the member cannot sign later changes`,
    )
    .option(
      '--address <url>',
      'the address at which the other members reach the new replica, such as ws://10.0.0.5:7000',
    )
    .action((name, options) =>
      draftChange(options, [
        {
          change: 'add-member',
          name: parseName(name),
          publicKey: resolvePublicKey(options.key),
          operatorKey: options.operator === undefined ? null : resolvePublicKey(options.operator),
          address: options.address === undefined ? null : parseMemberAddress(options.address),
        },
      ]),
    );

  addDraftCommand(member, 'remove')
    .summary('draft a change that removes a member')
    .description(
      draftPromise(
        'removes a member with its replica key and its operator key, and leaves its firm no issuer unless you give --keep-issuer',
        'If the firm has an issuer, or may have one, the command refuses: use `synod change party remove`.',
      ),
    )
    .argument('<name>', 'the name of the member')
    .option('--keep-issuer', "keep the firm's issuer, with which the firm can still admit its users and itself")
    .action((name, options) =>
      draftChange(options, [{ change: 'remove-member', name: parseName(name) }], {
        checkValidChange: ({ documents, partyFiles }) => {
          if (!options.keepIssuer) requireNoIssuerLeftBehind(documents, partyFiles, name);
        },
      }),
    );

  for (const [verb, effect, details] of [
    [
      'suspend',
      "stops a member's application from submitting",
      "The member keeps its vote, and its firm's issuer and grants stay.",
    ],
    ['resume', "lets a member's application submit again", ''],
  ] as const)
    addDraftCommand(member, verb)
      .summary(`draft a change that ${effect}`)
      .description(draftPromise(effect, details))
      .argument('<name>', 'the name of the member')
      .action((name, options) => draftChange(options, [{ change: `${verb}-member`, name: parseName(name) }]));

  addDraftCommand(member, 'rotate')
    .summary("draft a change that replaces a member's replica key")
    .description(
      draftPromise(
        "replaces the key with which a member's replica votes",
        "First create the key with `synod keys generate --sign-state`, name it as `nextKey` in the node's config, and " +
          'restart the node. Then run `synod change sign` with the operator key, `synod change member promote` with ' +
          'the new key, and `synod change submit`. The node switches keys by itself.',
      ),
    )
    .argument('<name>', 'the name of the member')
    .requiredOption('--key <key>', `the new replica key, as ${keyArgument}`)
    .action((name, options) =>
      draftChange(options, [
        { change: 'replace-replica-key', name: parseName(name), publicKey: resolvePublicKey(options.key) },
      ]),
    );

  addDraftCommand(member, 'revoke')
    .summary("draft a change that revokes a member's stolen replica key")
    .description(
      draftPromise(
        "replaces a member's replica key by one that nobody holds",
        "The signature of the member's own operator is enough, unless `synod why` warns of the limit on single-operator " +
          'changes. The member then counts as failed, until `synod change member rotate` gives it a new key.',
      ),
    )
    .argument('<name>', 'the name of the member')
    .action((name, options) => {
      const throwawayKey = SecretKey.generate();
      return draftChange(
        options,
        [{ change: 'replace-replica-key', name: parseName(name), publicKey: throwawayKey.publicKey }],
        { throwawayKey },
      );
    });

  addDraftCommand(member, 'operator')
    .summary("draft a change that replaces a member's operator key")
    .description(
      draftPromise(
        "replaces the key with which a member's operator signs reconfigurations",
        'If the old key is also an issuer, the command refuses.',
      ),
    )
    .argument('<name>', 'the name of the member')
    .requiredOption(
      '--key <key>',
      `the new operator key, as ${keyArgument}; "none" leaves the member without an operator key`,
    )
    .option('--keep-issuer', 'if the old operator key is also an issuer, let it stay one')
    .action((name, options) => {
      const operatorKey = options.key === 'none' ? null : resolvePublicKey(options.key);
      return draftChange(options, [{ change: 'replace-operator-key', name: parseName(name), operatorKey }], {
        checkValidChange: ({ epoch }) => {
          if (!options.keepIssuer) requireOperatorIsNoIssuer(epoch, name);
        },
      });
    });

  addDraftCommand(member, 'address')
    .summary("draft a change of a member's address")
    .description(draftPromise('sets the address at which the other members and clients reach a member'))
    .argument('<name>', 'the name of the member')
    .argument(
      '<url>',
      'the new address, such as ws://10.0.0.5:7000; with "none" the chain names no address, and the other nodes ' +
        'use `peers` in their own configs',
    )
    .action((name, url, options) =>
      draftChange(options, [
        { change: 'change-address', name: parseName(name), address: url === 'none' ? null : parseMemberAddress(url) },
      ]),
    );

  member.addCommand(definePromote().action(signWithNewReplicaKey));
  return member;
}

export function paramCommand() {
  const param = new Command('param')
    .summary('draft a change of the consensus parameters or of permissions')
    .description(
      'Draft a reconfiguration of the consensus parameters, the protocol or the permissions. These commands ' +
        'change nothing in the network: they write a file, which operators then sign and submit with `synod ' +
        'change`.',
    )
    .addHelpText(
      'after',
      `
Examples:
  $ synod change param set blockBytesMax=786432 viewTimeoutMs=1000 --network net --plan
  $ synod change param policy 3 --network net/genesis.json --out policy.json
  $ synod change param protocol raft --network net --plan`,
    );

  addDraftCommand(param, 'rules')
    .summary('draft a change that activates a newer protocol version')
    .description(
      draftPromise(
        'activates a newer version of the rules',
        'Every member must run a release that supports it. The rules define which blocks are valid, like a hard fork; ' +
          'they are independent of the choice between pbft, raft and Paxos. The command collects a signed statement of ' +
          "support from each member's HTTP API. The activation cannot be undone.",
      ),
    )
    .argument(
      '<number>',
      'the version of the rules to activate; `synod --version` prints the newest one that this release supports',
      integerParser(1),
    )
    .option(
      '--status <files...>',
      'for members whose HTTP API you cannot reach: files with their saved answers to GET /v1/status, which ' +
        'contain their statements of support',
    )
    .option(
      '--leave-behind <names...>',
      'continue although these members have not stated their support; they stop taking part until they are upgraded',
    )
    .action(async (rules, options) => {
      const leaveBehind = (options.leaveBehind ?? []).map(parseName);
      const { epoch } = await surveyCurrentEpoch(options);
      return draftChange(options, [await buildRulesChange(epoch, rules, { ...options, leaveBehind })]);
    });

  addDraftCommand(param, 'set')
    .summary('draft a change of consensus parameters')
    .description(
      draftPromise('sets these consensus parameters, such as the maximum size of a block, and keeps all others'),
    )
    .argument(
      '<name=value...>',
      'a parameter and its new value, such as viewTimeoutMs=1000; docs/reference/wire.md lists the parameters',
    )
    .action((given, options) => draftChange(options, parseParameterChanges(given)));

  addDraftCommand(param, 'issuers')
    .summary('draft a change of who manages the allowlist of clients')
    .description(
      draftPromise(
        'sets the issuers, and ends all grants of those that leave',
        'Issuers are the keys that may put clients on the allowlist with `synod grant`. A network with issuers is ' +
          'permissioned. Give the whole new list, or else --add or --remove.',
      ),
    )
    .argument(
      '[keys...]',
      `the complete new list of issuers, each as ${keyArgument}; "none" opens the network, so that anybody may ` +
        'write',
    )
    .option(
      '--add <key>',
      `keep the present issuers, and add this one, as ${keyArgument}; repeat for several`,
      collectValues,
    )
    .option('--remove <key>', 'remove this issuer, which ends all its grants; repeat for several', collectValues)
    .addOption(issuerOfOption())
    .action((keys, options) => {
      const isEdit = options.add !== undefined || options.remove !== undefined;
      if (isEdit === keys.length > 0) throw usageError('give either the whole list of issuers, or --add or --remove');

      if (isEdit) return draftChange(options, [], { furtherChanges: ({ epoch }) => [editIssuers(epoch, options)] });
      return draftChange(options, [setIssuers(parseIssuers(keys))]);
    });

  addDraftCommand(param, 'policy')
    .summary('draft a change of how many operators must sign')
    .description(draftPromise('sets how many operators must sign each later reconfiguration'))
    .argument(
      '<number>',
      'the number of signatures, or "quorum" for the size of a quorum (such as 3 of 4), which follows later ' +
        'changes of the members',
    )
    .action((number, options) => {
      const signatures = number === 'quorum' ? number : parseOrThrow('policy', number, integerParser(1, MEMBERS_MAX));
      return draftChange(options, [{ change: 'set-policy', policy: { signatures } }]);
    });

  addDraftCommand(param, 'protocol')
    .summary('draft a switch to another consensus protocol')
    .description(
      draftPromise(
        'switches the running network to another consensus protocol',
        'Only pbft tolerates members that lie; the other protocols tolerate only crashes.',
      ),
    )
    .addArgument(
      new Argument('<protocol>', 'the new protocol; docs/protocols/choose-a-protocol.md compares them').choices(
        protocols,
      ),
    )
    .action((protocol, options) => draftChange(options, [{ change: 'set-protocol', protocol }]));
  return param;
}

function setIssuers(issuers: Bytes[]): Change {
  if (issuers.length <= ISSUERS_MAX) return { change: 'set-issuers', issuers };
  throw usageError(
    `a chain has at most ${ISSUERS_MAX} issuers`,
    'Let several parties share an issuer, as docs/reference/access-control.md describes.',
  );
}

function parseIssuers(keys: readonly string[]): Bytes[] {
  if (keys.join() !== 'none') return keys.map(resolvePublicKey);
  printNotice('anybody may then write; each node keeps its blocks closed until its config has "reading": "open"');
  printNotice('beware: that needs release 0.6.0 or later; give any other node "reading": "closed" first');
  return [];
}

/** Returns the change that makes these edits to the epoch's issuers. Throws if that would open the chain. */
export function editIssuers(
  { epoch, issuers = [] }: EpochDocument,
  { add = [], remove = [] }: { readonly add?: readonly string[]; readonly remove?: readonly string[] },
): Change {
  const isIssuer = (key: Bytes) => issuers.some((issuer) => equalBytes(issuer, key));
  const added = add.map(resolvePublicKey);
  const removed = remove.map(resolvePublicKey);
  const mistaken = added.find(isIssuer) ?? removed.find((key) => !isIssuer(key));
  if (mistaken !== undefined)
    throw usageError(
      `${toHex(mistaken)} is ${isIssuer(mistaken) ? 'already' : 'not'} an issuer in epoch ${epoch}`,
      "`synod grant list` shows the issuers. Outside a node's folder, give --epochs FILE if a later epoch has begun.",
    );

  const edited = [...issuers.filter((issuer) => !removed.some((key) => equalBytes(key, issuer))), ...added];
  if (edited.length > 0) return setIssuers(edited);
  throw usageError(
    'no issuer would remain, so anybody could write',
    'Name a successor with `synod change param issuers --add KEY`. To open the chain, run `synod change param issuers none`.',
  );
}

interface DraftExtras {
  /** A new replica key that is never stored. It signs now, for as long as the change is valid. */
  readonly throwawayKey?: SecretKey;
  /** Returns the changes that depend on the current epoch. They follow the given ones. */
  readonly furtherChanges?: (survey: EpochSurvey) => readonly Change[];
  /** Throws if the change would not do what its command says. Runs only if the replicas would take the change. */
  readonly checkValidChange?: (survey: EpochSurvey) => void;
  /** Party files that this machine may not keep yet. */
  readonly partyFiles?: readonly PartyFile[];
  /** Options that the operators should give to `synod change sign`. */
  readonly signFlags?: readonly string[];
}

/** Prints the plan of these changes, or writes them to an unsigned file. */
export async function draftChange(
  options: DraftOptions,
  givenChanges: readonly Change[],
  { throwawayKey, furtherChanges, checkValidChange, partyFiles, signFlags = [] }: DraftExtras = {},
): Promise<void> {
  const { out, plan, overwrite } = options;
  if ((out === undefined) === (plan === undefined)) throw usageError('--out FILE or --plan is required');
  const output = planOutput('--out', out, { kind: CHANGE_FILE, overwrite });

  const survey = await surveyCurrentEpoch(options, plan === true ? givenChanges : [], partyFiles);
  const changes = [...givenChanges, ...(furtherChanges?.(survey) ?? [])];
  const { epoch } = survey;
  const height = assumedHeightOf(survey, options);

  // The members' statements name the last agreed epoch (VER-6).
  const named = changes[0]?.change === 'set-rules' ? lastAgreedEpoch(epoch) : epoch;
  const payload = encodeControlBody({
    chainId: epoch.chainId,
    epoch: named.epoch,
    epochHash: named.hash,
    validUntil: asHeight(options.validUntil ?? height + VALID_BLOCKS),
    changes,
  });
  const unsigned = toWireOrder({ payload, signatures: [], joins: [] });
  const draft = throwawayKey ? withJoinSignature(unsigned, throwawayKey, unsigned.body.validUntil) : unsigned;
  const planned = planSurveyedChange(draft, survey, options);
  requireConfirmedIssuerRemovals(planned.issuers, options.issuerOf);
  if (planned.after !== null) checkValidChange?.(survey);
  if (plan === true) return showPlan(planned, options);

  const { after, refusals, signatures, soleSigner, kept } = planned;
  // The change would be refused even with all signatures.
  if (after === null) throw changeRefusedError(refusals[0]);
  await checkAppSwitch(survey, draft);

  if (epoch.issuers !== undefined) printNotice(kept);
  const changesMembership = changes.some(({ change }) => MEMBERSHIP_CHANGES.includes(change));
  const ownWarnings = [
    ...changes.flatMap((change) => appWarnings(epoch, change, survey.reported)),
    describeLoneLimit(epoch, draft) ?? [],
  ].flat();
  for (const warning of changesMembership ? planned.warnings : ownWarnings) printNotice(`beware: ${warning}`);
  if (output === undefined) return;

  await writeControlFile(output, draft);
  await writeLine(
    `${out}: ends epoch ${epoch.epoch}, needs ${signatures.need} operators' signatures${soleSigner ? `, or that of ${soleSigner}` : ''}`,
  );
  const epochs = epoch.epoch > 0 ? ['--epochs', 'EPOCHS'] : [];
  await writeLine(
    commandLine`next: synod change sign ${output.path} --key OPERATOR.key --network GENESIS.json ${epochs} ${signFlags} ${issuerOfFlags(options.issuerOf ?? [])}`,
  );
}

const definePromote = () =>
  new Command('promote')
    .summary("add a new replica key's signature to a drafted change")
    .description(
      "On success, the change has the new replica key's signature, which confirms that its node exists and has nearly " +
        'caught up. Unlike in etcd, this command changes nothing in the network. A change from `change party`, `change ' +
        'member add`, `change member rotate` or `recover draft` needs this signature as well as those of the operators.',
    )
    .argument('<file>', 'the file with the change; the signature is added to this file')
    .requiredOption('--key <file>', 'the file of the new replica key')
    .requiredOption(
      '--at <height>',
      'the current block height of the node that will use the key, from `synod status` on that node; when the ' +
        'change is submitted, this height must be within 16 checkpoint intervals (1,024 blocks by default) of the ' +
        'newest block; give 0 for a recovery',
      integerParser(0),
    )
    .addOption(passphraseFileOption());

async function signWithNewReplicaKey(
  file: string,
  { key, at, passphraseFile }: OptionsOf<typeof definePromote>,
): Promise<void> {
  const control = readControlFile(file);
  requireValidAddresses(control);
  printNotice([
    `ends epoch ${control.body.epoch}:`,
    ...control.body.changes.map((each) => `  ${describeChange(each)}`),
  ]);
  const secret = await openKeyFile(key, passphraseFile);
  const { publicKey } = secret;

  const isNew = control.body.changes.some((change) => 'publicKey' in change && equalBytes(change.publicKey, publicKey));
  if (!isNew)
    throw usageError(
      `${key}: ${toHex(publicKey)} is not a key that ${file} brings in`,
      'Give the key file of the new replica.',
    );

  await updateControlFile(file, withJoinSignature(control, secret, asHeight(at)));
  await writeLine(`${toHex(publicKey)} has signed ${file} at height ${at}`);
}

function withJoinSignature(control: ControlFile, secret: SecretKey, height: Height): ControlFile {
  const { publicKey } = secret;
  const signature = signJoin(secret, { chainId: control.body.chainId, digest: control.digest, height });
  const others = control.joins.filter((join) => !equalBytes(join.publicKey, publicKey));
  return toWireOrder({ ...control, joins: [...others, { publicKey, height, signature }] });
}

export function parseName(name: string): string {
  if (NAME_PATTERN.test(name)) return name;
  throw usageError(`${JSON.stringify(name)}: a name of 1 to 32 characters out of a-z, 0-9 and - is required`);
}

export function parseMemberAddress(url: string): string {
  if (isValidAddress(url)) return url;
  throw usageError(
    `the address ${JSON.stringify(url)} is not valid`,
    'Give a valid URL with a port up to 65535, such as ws://10.0.0.5:7000 or wss://host:7000.',
  );
}

function parseParameterChanges(texts: readonly string[]): Change[] {
  const changes = texts.map(parseParameterChange);
  const repeated = changes.find((change, at) =>
    changes.slice(0, at).some((each) => each.parameter === change.parameter),
  );
  if (repeated !== undefined) throw usageError(`${repeated.parameter} is given twice`, 'Give each parameter once.');
  return changes;
}

function parseParameterChange(text: string): Extract<Change, { change: 'set-parameter' }> {
  const [, given, value = ''] = /^([A-Za-z]+)=(.+)$/.exec(text) ?? [];
  if (given === undefined) throw usageError(`${text}: name=number is required, such as viewTimeoutMs=1000`);
  const parameter = parameterNames.find((name) => name === given);
  if (parameter === undefined)
    throw usageError(`${given} is not a parameter`, `The parameters are ${parameterNames.join(', ')}.`);
  return { change: 'set-parameter', parameter, value: parseOrThrow(parameter, value, integerParser(0)) };
}

interface RulesOptions extends NetworkSelection {
  readonly status?: readonly string[];
  readonly leaveBehind?: readonly string[];
}

const STATUS_TIMEOUT_MS = 5_000;
const fileBytesMax = 1 << 20;

/**
 * [VER-7] Returns the change with the valid statements that were found.
 * If a member has made several, the lowest counts.
 */
async function buildRulesChange(
  document: EpochDocument,
  rules: number,
  { status = [], leaveBehind: behind = [], ...where }: RulesOptions,
): Promise<Change> {
  const apis = readNetwork(where).endpoints.flatMap(({ api }) => api ?? []);
  const asked = await Promise.all(apis.map((api) => fetchStatus(api, STATUS_TIMEOUT_MS)));
  const saved = status.map((file) =>
    readJsonFile(file, z.object({ rules: schemas.rules }), fileBytesMax, (problem) =>
      usageError(`${file}: ${problem}`, "Give a member's answer to GET /v1/status."),
    ),
  );

  const valid = [...asked, ...saved]
    .flatMap((each) => each?.rules?.statement ?? [])
    .map(({ publicKey, known, signature }) => ({
      publicKey: fromCheckedHex(publicKey),
      known,
      signature: fromCheckedHex(signature),
    }))
    .filter((each) => isRulesStatementValid(native, document.chainId, lastAgreedEpoch(document).epoch, each))
    .sort((a, b) => a.known - b.known);

  const statements = document.members
    .filter(({ name }) => !behind.includes(name))
    .flatMap(({ publicKey }) => valid.find((each) => equalBytes(each.publicKey, publicKey)) ?? []);
  return { change: 'set-rules', rules, statements, behind };
}
