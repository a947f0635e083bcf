// `synod why SUBJECT`: shows how far a block, a bundle or a transaction has come, and what it waits for.
//
// Replicas know different things: only one may have refused a transaction, or hold it in its mempool. So each
// replica answers for itself. The most advanced answer is printed first, with the names of its sources unless all
// agree. The answers are a diagnosis and no proof; only a receipt proves that a transaction is decided.
//
// The command asks all members for signed answers (member-queries.ts), under a temporary key. If no member answers, as
// on a permissioned chain, or if only HTTP addresses are given, the command asks /v1/explain instead.
//
// One answer covers only a part of a long log. The command follows the replicas' links until one of them knows the
// subject, or until all have searched their oldest block.

import { setTimeout as pause } from 'node:timers/promises';
import { InvalidArgumentError } from 'commander';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import {
  explanationPath,
  LINKS_FOLLOWED_MAX,
  nextQuestion,
  type ProgressQuestion,
  topicOf,
} from '../../daemon/inspect/search-links.ts';
import { printable, printableUpTo } from '../../protocol/base/printable.ts';
import { fetchLatestEpochs, loadNodeReaderKey, loadReaderKey, type ReaderOptions } from '../shared/clients.ts';
import { CommandError } from '../shared/errors.ts';
import { describeHttpProblem } from '../shared/http-problems.ts';
import { type Endpoint, findEndpoints, findNetwork, hasOnlyHttpAddresses, type Network } from '../shared/network.ts';
import { paletteFor, printNotice, writeJson, writeLine } from '../shared/output.ts';
import { integerParser, looksLikeHash, parseHash } from '../shared/values.ts';
import { queryMembers, stages } from './member-queries.ts';

type Options = ReaderOptions & { readonly timeout: number; readonly json?: boolean };

export function parseSubject(text: string): string {
  if (looksLikeHash(text)) return toHex(parseHash(text));
  if (/^0*[1-9]\d*$/.test(text)) return String(integerParser(1)(text));
  throw new InvalidArgumentError('a height from 1, or 64 characters of hex.');
}

const textCharsMax = 4_096;
const NOTICE_EVERY_MS = 5_000;
/** A replica explains only a few subjects at once, so a long search must outlast some refusals. */
const RETRIES_MAX = 3;
const RETRY_MS = 1_000;

/** Untrusted input. Printed fields are bounded and made printable; the rest passes unchanged to the JSON output. */
const answerSchema = z.looseObject({
  replica: z.object({ name: z.string().max(64) }),
  stage: z.enum(stages),
  words: z.string().max(1 << 16),
  location: z.string().optional(),
});

interface ReplicaReply {
  readonly http: string | null;
  readonly name: string;
  readonly answer: z.output<typeof answerSchema> | null;
  readonly problem: string | null;
}

/** Asks one replica. */
type Ask = (question: ProgressQuestion) => Promise<ReplicaReply>;

/** The last question to one replica, and its reply. */
interface Inquiry {
  readonly ask: Ask;
  readonly question: ProgressQuestion;
  readonly reply: ReplicaReply;
}

export async function explainSubject(subject: string, options: Options): Promise<void> {
  const first = (await fetchSignedExplanations(subject, options)) ?? (await fetchHttpExplanations(subject, options));
  const replies = (await followLinks(first)).map(({ reply }) => reply);
  const answered = replies.flatMap(({ name, answer }) => (answer === null ? [] : [{ name, answer }]));
  answered.sort((a, b) => stages.indexOf(b.answer.stage) - stages.indexOf(a.answer.stage));
  const best = answered[0];

  if (options.json === true) {
    const replicas = replies.map(({ name, http, answer, problem }) => ({ name, http, problem, answer }));
    await writeJson({ subject, stage: best?.answer.stage ?? null, replicas });
  }

  if (best === undefined)
    throw new CommandError({
      code: 'no-replica-answers',
      sentence: replies.map(({ name, problem }) => `${name}: ${describeHttpProblem(problem ?? '')}`).join('; '),
      remedy: '`synod why` says which members run.',
    });
  if (options.json !== true) await printExplanations(best, answered, replies);
}

const askAll = (replicas: readonly Ask[], question: ProgressQuestion): Promise<Inquiry[]> =>
  Promise.all(replicas.map(async (ask) => ({ ask, question, reply: await ask(question) })));

/** [SEG-8] Follows all links in rounds, until a replica knows the subject. Returns the last inquiry of each replica. */
async function followLinks(first: readonly Inquiry[]): Promise<readonly Inquiry[]> {
  let inquiries = first;
  let noticedAt = performance.now();

  for (let round = 0; round < LINKS_FOLLOWED_MAX; round++) {
    const isKnown = inquiries.some(({ reply: { answer } }) => answer !== null && answer.stage !== 'unknown');
    const links = inquiries.map(({ question, reply }) => nextQuestion(question, reply.answer));
    const searching = inquiries.flatMap(({ reply }, i) => (links[i] ? `${reply.name} below ${links[i].below}` : []));
    if (isKnown || searching.length === 0) break;

    if (performance.now() >= noticedAt + NOTICE_EVERY_MS) {
      printNotice(`searching older blocks: ${searching.join(', ')}`);
      noticedAt = performance.now();
    }
    inquiries = await Promise.all(inquiries.map((each, i) => (links[i] ? askWithRetries(each.ask, links[i]) : each)));
  }
  return inquiries;
}

async function askWithRetries(ask: Ask, question: ProgressQuestion): Promise<Inquiry> {
  for (let retries = 0; ; retries++) {
    const reply = await ask(question);
    if (reply.answer !== null || retries === RETRIES_MAX) return { ask, question, reply };
    await pause(RETRY_MS);
  }
}

/** Returns the signed answers of the current members. Null if none answers, as when reading is closed. */
async function fetchSignedExplanations(subject: string, options: Options): Promise<Inquiry[] | null> {
  // A diagnosis must work even if the epoch proofs are damaged, or of later rules. The HTTP APIs need none.
  const network = hasOnlyHttpAddresses(options) ? null : await loadCurrentNetwork(options).catch(() => null);
  if (network === null) return null;

  const key = await (options.key === undefined ? loadNodeReaderKey(network) : loadReaderKey(options, network));
  const members = network.epochs.last.members.map(({ name }): Ask => {
    const http = shownUrlOf(network.endpoints.find((endpoint) => endpoint.name === name)?.api);
    const queryOptions = { timeoutMs: options.timeout, isAsked: (each: string) => each === name };
    return async (question) => {
      const answers = await queryMembers(network, key, topicOf(question), answerSchema, queryOptions);
      const answer = answers.get(name) ?? null;
      return { http, name, answer, problem: answer === null ? 'no-signed-answer' : null };
    };
  });

  const inquiries = await askAll(members, { subject });
  return inquiries.some(({ reply }) => reply.answer !== null) ? inquiries : null;
}

const shownUrlOf = (api: Endpoint['api'] | undefined): string | null => (api ? hidePasswordOf(api.url) : null);

async function loadCurrentNetwork(options: Options): Promise<Network> {
  const network = findNetwork(options);
  return { ...network, epochs: await fetchLatestEpochs(network) };
}

function fetchHttpExplanations(subject: string, options: Options): Promise<Inquiry[]> {
  const askAt =
    (endpoint: Endpoint): Ask =>
    (question) =>
      fetchExplanation(endpoint, question, options.timeout);
  return askAll(findEndpoints(options).endpoints.map(askAt), { subject });
}

async function fetchExplanation(
  { name: known, api }: Endpoint,
  question: ProgressQuestion,
  timeout: number,
): Promise<ReplicaReply> {
  const http = shownUrlOf(api);
  const name = printable(known ?? http ?? 'replica');
  if (api === null) return { http, name, answer: null, problem: 'no-http-api' };

  const answer = await api.fetchJsonOrProblem(`/${explanationPath(question)}`, timeout);
  if ('problem' in answer) return { http, name, answer: null, problem: answer.problem };
  const parsed = answerSchema.safeParse(answer.json);
  if (!parsed.success) return { http, name, answer: null, problem: answer.status === 503 ? 'busy' : 'not-synod' };

  // The configs of several hosts name the same loopback address.
  if (known !== null && known !== parsed.data.replica.name)
    return { http, name, answer: null, problem: 'other-replica' };
  return { http, name: known ?? printable(parsed.data.replica.name), answer: parsed.data, problem: null };
}

interface ReplicaAnswer {
  readonly name: string;
  readonly answer: z.output<typeof answerSchema>;
}

async function printExplanations(
  best: ReplicaAnswer,
  answered: readonly ReplicaAnswer[],
  replies: readonly ReplicaReply[],
): Promise<void> {
  const { dim } = paletteFor(process.stdout);
  const same = answered.filter(({ answer }) => answer.stage === best.answer.stage);
  const all = same.length === replies.length || replies.length === 1;
  await writeLine(
    `${printableAnswer(best)}${all ? '' : ` (${same.length === 1 ? 'says' : 'say'} ${joinNames(same)})`}`,
  );

  for (const each of answered.filter((other) => !same.includes(other)))
    await writeLine(`  ${each.name}: ${printableAnswer(each)}`);
  for (const { name, problem } of replies)
    if (problem !== null) await writeLine(dim(`  ${name}: ${describeHttpProblem(problem)} [${problem}]`));
}

const printableAnswer = ({ answer }: ReplicaAnswer): string => printableUpTo(textCharsMax)(answer.words);

const joinNames = (all: readonly ReplicaAnswer[]): string => all.map(({ name }) => name).join(', ');
