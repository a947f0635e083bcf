// The examples with curl in docs/reference/http.md and docs/reference/wire.md.
//
// The commands stand here. Their answers come from real networks, whose keys and clocks differ in each run, so the
// answers are recorded in answers.json, and `npm run docs` only formats them. e2e/curl.test.ts runs the commands
// again, and fails if a recorded answer no longer looks like the real one. To record the changed ones anew:
//
//   npm run build && SYNOD_RECORD=1 node test/e2e/curl.test.ts && npm run docs

import { readFileSync } from 'node:fs';
import { STATUS_CODES } from 'node:http';
import { users } from '../../apps/examples/accounts/users.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { formatJson, sentences } from './markdown.ts';

export interface Answer {
  readonly status: number;
  /** The content type, without parameters. */
  readonly type: string;
  /** The output of the whole command. */
  readonly output: string;
}

/** The answers by the titles of their examples. */
export type Answers = Readonly<Record<string, Answer>>;

export interface Example {
  readonly title: string;
  readonly about: string;
  /** A line for the shell. A function gets the JSON that the network's first example was answered with. */
  readonly command: string | ((submitted: { readonly bundle: string; readonly height: number }) => string);
  /** The default is 200. */
  readonly status?: number;
  /** The default is `http`. */
  readonly page?: 'wire';
  /** Show the output exactly as it is, even if the node's answer is JSON. */
  readonly isVerbatim?: true;
}

const BYTES = "-H 'content-type: application/octet-stream'";
const IN_HEX = 'od -An -v -tx1';

const withoutApplication: readonly Example[] = [
  {
    title: 'Submit a transaction',
    about:
      'The body of the request is the transaction. The answer comes when its block is decided. ' +
      "The field `proof` proves the transaction's position to anybody who has the " +
      '[genesis document](wire.md#fetch-the-genesis-document). ' +
      'To check it, save both as files, and run `synod verify answer.json --network genesis.json`.',
    command: `curl -s "$API/v1/transactions" ${BYTES} --data-binary 'pay bob 5'`,
  },
  {
    title: 'Submit several transactions',
    about: 'With JSON, one request carries several transactions. `receipts=none` asks only for their position.',
    command:
      `curl -s "$API/v1/transactions?receipts=none" -H 'content-type: application/json' \\\n` +
      `  -d '{"encoding": "hex", "transactions": ["6f6e65", "74776f"]}'`,
  },
  {
    title: 'Submit without waiting',
    about:
      'With `wait=accepted`, the node answers as soon as it has taken the transaction. ' +
      'Ask any node at `location` later. ' +
      'It answers with the receipt, or with `bundle-pending`, `bundle-expired` or `bundle-pruned`. ' +
      'After `expiresAt`, a node that reaches a quorum answers `bundle-pending` only for a few more seconds. ' +
      'On a quiet chain it has one block made for that. ' +
      'That first block after `expiresAt` may still hold the bundle, so the time alone is not an answer. ' +
      'If your readers cannot recognise a repeat, send the transactions again only after `bundle-expired`. ' +
      "That answer is the node's claim, and has no proof.",
    command: `curl -s "$API/v1/transactions?wait=accepted" ${BYTES} --data-binary 'pay carol 7'`,
    status: 202,
  },
  {
    title: 'Find a submission again',
    about:
      'A bundle holds the transactions of a request, and the answer to the request names its digest. ' +
      'Without `receipts=none`, this answer has the receipts too. ' +
      'One request searches about 250 segment files, which hold two days of a light load. ' +
      'If more remain, the answer is `search-incomplete`, with the heights in `searched` and a link in `location`. ' +
      'Follow the links at any node, until you get another answer. ' +
      'That code says nothing about the bundle, so do not send the transactions again.',
    command: ({ bundle }) => `curl -s "$API/v1/bundles/${bundle}?receipts=none"`,
  },
  {
    title: 'Read a block',
    about: 'This block holds the first example. Its transaction, `pay bob 5`, is in hex.',
    command: ({ height }) => `curl -s "$API/v1/blocks/${height}"`,
  },
  {
    title: 'Get an error',
    about: 'A program should test `code`, because the text of `message` may change.',
    command: 'curl -s "$API/v1/blocks/999999"',
    status: 404,
  },
  {
    title: 'Ask whether a node is ready',
    about: 'A node that cannot serve users answers with the status 503 and the reason.',
    command: 'curl -s "$API/readyz"',
  },
  {
    title: 'Read the status of a replica',
    about: "The answer is the replica's own view of the network, and carries no proof.",
    command: 'curl -s "$API/v1/status"',
  },
  {
    page: 'wire',
    title: 'Fetch the genesis document',
    about:
      'The node serves the [genesis document](#genesis-document) byte for byte. ' +
      'A verifier must get the document, or its chain id, from a source that the verifier trusts.',
    command: 'curl -s "$API/v1/genesis"',
    isVerbatim: true,
  },
  {
    page: 'wire',
    title: 'Compute the chain id',
    about: 'The domain tag has exactly 16 bytes, so it needs no padding.',
    command: `{ printf 'synod-v1:genesis'; curl -s "$API/v1/genesis"; } | sha256sum`,
    isVerbatim: true,
  },
  {
    page: 'wire',
    title: 'Fetch a checkpoint note',
    about:
      'A [checkpoint note](#checkpoint-notes) has seven signed lines, an empty line, and one line for each signature.',
    command: 'curl -s "$API/v1/log/checkpoint"',
  },
  {
    page: 'wire',
    title: 'Fetch a tile',
    about: 'This partial [tile](#tiles) has the leaf hashes of the first four blocks, with 32 bytes each.',
    command: `curl -s "$API/v1/log/tile/0/000.p/4" | ${IN_HEX}`,
  },
  {
    page: 'wire',
    title: 'Fetch the file of epochs',
    about: 'This network is still in epoch 0, so the [file](#epochs) has only its tag and the chain id.',
    command: `curl -s "$API/v1/epochs" | ${IN_HEX}`,
  },
];

const withLedger: readonly Example[] = [
  {
    title: 'Submit to a ledger, and prove the outcome',
    about:
      'This example and the next one use a second network, which runs the ledger `apps/examples/accounts/ledger.ts`. ' +
      'The file `payment` holds a transfer of 5 to Alice, signed with `UserKey` of the [SDK](sdk.md). ' +
      'Each entry of `proof.outcomes` proves the [outcome](../applications/ledger-class.md#outcomes) of one transaction.',
    command: `curl -s "$API/v1/transactions?wait=outcome&receipts=none" ${BYTES} --data-binary @payment`,
  },
  {
    title: "Prove a value of a ledger's state",
    about:
      "`data` is the key of Alice's balance, as the hex of its UTF-8 bytes. The answer is a file for `synod verify`.",
    command: ({ height }) =>
      `curl -s "$API/v1/proofs/state?height=${height}&data=${Buffer.from(users.alice.id).toString('hex')}"`,
  },
  {
    title: "List keys of a ledger's state",
    about:
      'The answer is [a page of a list](../applications/ledger-class.md#lists), and a file for `synod verify`. ' +
      'If `next` is not null, ask again with that key as `after`.',
    command: ({ height }) => `curl -sG "$API/v1/list?height=${height}&limit=1" --data-urlencode from=0`,
  },
];

/** The examples of each network, in the order in which they run. */
export const networks = { withoutApplication, withLedger };

export const ANSWERS_PATH = projectPath('test/references/answers.json');
export const recordedAnswers = (): Answers => JSON.parse(readFileSync(ANSWERS_PATH, 'utf8'));

/** Returns the layout of a text. A checkpoint note may have three signatures or four, so equal lines count once. */
export const layoutOf = (text: string): string[] => [...new Set(text.replace(/\S+/g, 'x').split('\n'))];

/** Returns the paths of all fields. The items of a list share its path. */
function fieldPathsOf(json: unknown, path = ''): string[] {
  if (Array.isArray(json)) return json.flatMap((item) => fieldPathsOf(item, path));
  if (typeof json !== 'object' || json === null) return [];
  return Object.entries(json).flatMap(([name, value]) => [
    `${path}.${name}`,
    ...fieldPathsOf(value, `${path}.${name}`),
  ]);
}

function shapeOf({ status, type, output }: Answer): string {
  if (!output.startsWith('{')) return JSON.stringify([status, type, layoutOf(output)]);
  const json = JSON.parse(output);
  return JSON.stringify([status, type, json.error?.code, [...new Set(fieldPathsOf(json))].sort()]);
}

/**
 * Returns the answers to record. A recorded answer stays unless its shape has changed, so random keys make no diff.
 * Some answers belong to the chain of their network's first example, and are only replaced together.
 */
export function updateAnswers(recorded: Answers, fresh: Answers): Answers {
  const hasChanged = ({ title }: Example) =>
    !(title in recorded) || shapeOf(recorded[title]!) !== shapeOf(fresh[title]!);
  const replaced = Object.values(networks).flatMap((network) => {
    const ofOneChain = network.filter(
      (each, at) => at === 0 || typeof each.command !== 'string' || each.page === 'wire',
    );
    return [...(ofOneChain.some(hasChanged) ? ofOneChain : []), ...network.filter(hasChanged)].map(
      ({ title }) => title,
    );
  });
  return Object.fromEntries(
    Object.keys(fresh).map((title) => [title, (replaced.includes(title) ? fresh : recorded)[title]!]),
  );
}

/** Returns the command of one example of a network, given the answers to the examples before it. */
export const commandOf = ({ command }: Example, [first]: readonly Example[], answers: Answers): string =>
  typeof command === 'string' ? command : command(JSON.parse(answers[first!.title]!.output));

const isJson = (example: Example, { type }: Answer): boolean =>
  type === 'application/json' && example.isVerbatim === undefined;

const fenced = (language: string, text: string): string => `\`\`\`${language}\n${text.trimEnd()}\n\`\`\``;

function blocksOf(example: Example, network: readonly Example[], answers: Answers): string[] {
  const answer = answers[example.title];
  if (answer === undefined)
    throw new Error(`"${example.title}" has no recorded answer: see test/references/examples.ts`);
  return [
    `### ${example.title}`,
    sentences(example.about),
    fenced('sh', commandOf(example, network, answers)),
    `The node answers with ${answer.status} ${STATUS_CODES[answer.status]}, and the command prints:`,
    isJson(example, answer) ? fenced('json', formatJson(JSON.parse(answer.output))) : fenced('', answer.output),
  ];
}

/** Returns the blocks of Markdown for the examples of one page. */
export function examplesOf(page: 'http' | 'wire'): string[] {
  const answers = recordedAnswers();
  return Object.values(networks).flatMap((network) =>
    network.filter((each) => (each.page ?? 'http') === page).flatMap((each) => blocksOf(each, network, answers)),
  );
}
