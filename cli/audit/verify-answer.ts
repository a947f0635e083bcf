// The part of `synod verify` for proofs about an application's state: the outcomes of transactions, the value of a key,
// or an account of the EVM.
//
// Such a proof has a state hash that a quorum has signed, and a Merkle path from that hash to the answer. The SDK
// verifies both; this file chooses the verifier and words the result. The file's own description of its question is
// untrusted, and only selects the verifier. The result is printed from the values that the verifier returns.

import { ClientError } from '../../client/errors.ts';
import type { KnownHistory } from '../../client/ledger/certified-state.ts';
import { OWN_PATHS } from '../../client/ledger/outcome-log.ts';
import { type ProvenOutcome, verifyOutcomesProof } from '../../client/ledger/proven-outcome.ts';
import { verifyValueProof } from '../../client/ledger/proven-value.ts';
import type { CertifiedAnswer } from '../../client/ledger/state-statement.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { Trust } from '../../protocol/base/modes.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { describeOutcome, safeJson } from '../shared/output.ts';

interface Answer {
  readonly text: string;
  readonly document: Bytes;
  readonly known: KnownHistory;
}

interface AnswerFacts {
  readonly lines: readonly string[];
  readonly fields: { readonly kind: string; readonly epoch: number; readonly trust: Trust } & Record<string, unknown>;
}

/**
 * Verifies the answer, and returns what it proves. The question in the file only selects the verifier. @throws
 * ClientError
 */
export async function verifyAnswer({ path, data }: CertifiedAnswer, genesis: Genesis, answer: Answer) {
  // A file that shows outcomes must prove them.
  if ('outcomes' in JSON.parse(answer.text)) return outcomeFacts(answer);
  if (genesis.initial.app?.name === 'evm') return accountFacts(answer);
  if (path === OWN_PATHS.outcome || path === OWN_PATHS.outcomes) return outcomeFacts(answer);
  if (path === 'state') return valueFacts(Buffer.from(data, 'hex').toString(), answer);
  throw new ClientError('value-unproven', { because: "only the application's own verifier can read this answer" });
}

function subjectOf({ transaction, timer }: ProvenOutcome): string {
  if (transaction) return `the transaction with SHA-256 ${transaction}`;
  return timer ? `the timer ${safeJson(timer)}` : 'the hook';
}

function outcomeFacts({ text, document, known }: Answer): AnswerFacts {
  const outcomes = verifyOutcomesProof(text, document, known);
  if (outcomes[0] === undefined) throw new ClientError('outcome-unproven', { because: 'it holds no outcome' });

  const lines = outcomes.map((each) => `${subjectOf(each)} in block ${each.height}: ${describeOutcome(each)},`);
  return { lines, fields: { kind: 'outcomes', epoch: outcomes[0].epoch, trust: outcomes[0].trust, outcomes } };
}

function valueFacts(key: string, { text, document, known }: Answer): AnswerFacts {
  const { value, height, time, epoch, trust } = verifyValueProof(text, document, key, known);
  const holds = value === undefined ? 'is absent' : `holds ${safeJson(value)}`;
  return {
    lines: [`the key ${safeJson(key)} ${holds} after block ${height} of ${new Date(time).toISOString()},`],
    fields: { kind: 'value', epoch, trust, height, time, key, value },
  };
}

/** [DRV-8] Verifies the proof of an EVM account and its storage slots, and describes them. */
async function accountFacts({ text, document, known }: Answer): Promise<AnswerFacts> {
  const { verifyAccountProof } = await import('../../client/ledger/evm.ts');
  const proven = await verifyAccountProof(text, document, null, known);
  const { address, balance, nonce, blockNumber, timestamp, height, epoch, trust } = proven;
  const word = (value: bigint) => `0x${value.toString(16)}`;
  const slots = [...proven.storage].map(([slot, value]) => [word(slot), word(value)]);
  const blockHash = `0x${toHex(proven.hash)}`;
  const codeHash = `0x${toHex(proven.codeHash)}`;
  return {
    lines: [
      `the account ${address} has ${balance} wei and the nonce ${nonce},`,
      ...slots.map(([slot, value]) => `its slot ${slot} holds ${value},`),
      `in EVM block ${blockNumber} ${blockHash} of ${new Date(1_000 * timestamp).toISOString()},`,
    ],
    fields: {
      kind: 'account',
      height,
      epoch,
      trust,
      blockNumber,
      blockHash,
      timestamp,
      address,
      balance: String(balance),
      nonce: String(nonce),
      codeHash,
      storage: Object.fromEntries(slots),
    },
  };
}
