// Asks all members one question through the client API, such as the progress of a transaction or their past incidents.
//
// An answer counts only if the member's key has signed it, together with a fresh nonce and the topic of the question.
// So nobody on the path can forge an answer, replay an old one, or pass off the answer to another question. A
// member can still lie. So `agreedProgress` confirms a stage only if so many members report it that one of them is
// honest: f+1 under PBFT.

import { z } from 'zod';
import { tryParseJsonAs } from '../../client/json.ts';
import { QueryConnection, type QueryConnectionOptions } from '../../client/net/conversation.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { randomBytes } from '../../client/runtime.ts';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { explanationPath, nextQuestion, type ProgressQuestion } from '../../daemon/inspect/search-links.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { printable, printableUpTo } from '../../protocol/base/printable.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { frameSigningBytes } from '../../protocol/wire/codec.ts';
import { MEMBERS_MAX } from '../../protocol/wire/fields.ts';
import { resolveMemberUrl } from '../shared/clients.ts';
import { localAddressOf } from '../shared/local-address.ts';
import type { Network } from '../shared/network.ts';

/** For the handshake, and again for the answer. A silent member delays the others' answers by no more. */
const STEP_MS = FIRST_ANSWER_MS;

interface QueryOptions {
  readonly timeoutMs?: number;
  readonly openSocket?: typeof openWebSocket;
  readonly isAsked?: (name: string) => boolean;
  readonly own?: Network['config'];
}

/** Returns the valid answers by the name of their signer. An observer with the config `own` is asked too. */
export async function queryMembers<Detail>(
  { epochs, replicas }: Pick<Network, 'epochs' | 'replicas'>,
  key: SecretKey,
  topic: string,
  schema: z.ZodType<Detail>,
  { timeoutMs = STEP_MS, openSocket = openWebSocket, isAsked = () => true, own = null }: QueryOptions = {},
): Promise<Map<string, Detail>> {
  const { chainId, members } = epochs.last;
  const request = { epochs, signer: clientSigner(key, chainId), crypto: native, openSocket, timeoutMs };
  // Somebody on the path could ask the member about another topic with the same nonce.
  const answerSchema = z.object({ topic: z.literal(topic), detail: schema });

  const nodes = members.map((member): { name: string; url: string | undefined; publicKey: Bytes | undefined } => ({
    name: member.name,
    url: resolveMemberUrl(member, replicas, epochs) ?? usableAddress(member.address),
    publicKey: member.publicKey,
  }));
  if (own && !members.some(({ name }) => name === own.member)) nodes.push({ name: own.member, ...localAddressOf(own) });

  const asked = nodes.filter(({ name }) => isAsked(name));
  const answers = asked.map(async ({ name, url, publicKey: expected }): Promise<[string, Detail][]> => {
    const json = url && expected ? await fetchSignedAnswer({ ...request, url, expected }, topic) : null;
    const answer = json && tryParseJsonAs(answerSchema, Buffer.from(json).toString());
    return answer ? [[name, answer.detail]] : [];
  });
  return new Map((await Promise.all(answers)).flat());
}

/** Returns null unless the expected key has signed an answer to this query. */
async function fetchSignedAnswer(
  request: QueryConnectionOptions & { expected: Bytes },
  topic: string,
): Promise<Bytes | null> {
  const nonce = randomBytes(32);
  const session = new QueryConnection(request);
  const answer = await session.ask({ kind: 'query-detail', nonce, topic: Buffer.from(topic) }, 'explain-here');
  session.end();
  if (answer === null || !equalBytes(answer.message.nonce, nonce)) return null;

  const { kind, payload, signature } = answer.frame;
  const signed = frameSigningBytes(request.epochs.last.chainId, kind, payload);
  return native.verify(request.expected, signed, signature) ? answer.message.report : null;
}

/** In order of increasing knowledge. */
export const stages = [
  'unknown',
  'refused',
  'expired',
  'pooled',
  'proposed',
  'prepared',
  'committed',
  'pruned',
  'decided',
] as const;

const named = z.object({ name: z.string().transform(printable) });
const voters = z.array(named).max(MEMBERS_MAX);
const proposed = z.object({ proposer: named });

/** The fields of /v1/explain/{subject} that the page shows. All others are dropped. */
export const progressSchema = z.object({
  stage: z.enum(stages),
  words: z.string().transform(printableUpTo(1_000)),
  height: z.int().min(0).nullable(),
  index: z.int().min(0).nullish(),
  location: z.string().max(256).optional(),
  result: z.union([z.literal('applied'), z.object({ refused: z.string().transform(printableUpTo(64)) })]).optional(),
  block: z
    .object({
      decided: proposed.extend({ certified: z.object({ signers: voters }) }).nullable(),
      candidates: z.array(z.object({ block: proposed.nullable(), prepares: voters, commits: voters })).max(MEMBERS_MAX),
    })
    .nullish(),
});

/**
 * Returns the most advanced stage and height that `oneHonest` members sign, or else the least advanced one,
 * unconfirmed. Answers that go further are listed as claims. Undefined if there is no answer.
 */
export function agreedProgress(answers: ReadonlyMap<string, z.output<typeof progressSchema>>, oneHonest: number) {
  const all = [...answers].map(([name, answer]) => ({ ...answer, replica: { name } }));
  const stageRankOf = ({ stage }: (typeof all)[number]) => stages.indexOf(stage);
  const countSameWording = ({ words }: (typeof all)[number]) => all.filter((other) => other.words === words).length;
  const signersOf = ({ stage, height }: (typeof all)[number]) =>
    all.filter((other) => other.stage === stage && other.height === height).map(({ replica }) => replica.name);

  const sorted = all.toSorted((a, b) => stageRankOf(b) - stageRankOf(a) || countSameWording(b) - countSameWording(a));
  const agreed = sorted.find((answer) => signersOf(answer).length >= oneHonest);
  const shown = agreed ?? sorted.at(-1);
  const claims = sorted.filter((answer) => shown && stageRankOf(answer) > stageRankOf(shown));
  return shown && { ...shown, confirmedBy: agreed ? signersOf(agreed) : [], claims };
}

/**
 * [SEG-8] Returns the link at which all members go on with a search, if any member has stopped early. The highest link
 * skips no block. But a liar could hold the search back with that, so the link is the highest that `oneHonest` reach.
 */
export function agreedLink(
  question: ProgressQuestion,
  answers: ReadonlyMap<string, z.output<typeof progressSchema>>,
  oneHonest: number,
): string | undefined {
  const links = [...answers.values()].flatMap((answer) => nextQuestion(question, answer) ?? []);
  links.sort((a, b) => b.below - a.below);
  const next = links[oneHonest - 1] ?? links[0];
  return next && `/${explanationPath(next)}`;
}
