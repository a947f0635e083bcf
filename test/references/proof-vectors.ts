// docs/reference/proof-vectors.json: proofs that a verifier must accept or refuse (docs/reference/proofs.md).
//
// A real ledger executes three blocks of a real chain state, and fixed keys sign, so each run gives the same bytes.
// Each history continues that chain in its own way. The expected facts and reasons are written here by hand, and never
// taken from a verifier. test/client/proofs.test.ts runs the SDK and the example in Python over the published file.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Ledger } from '../../apps/ledger/ledger.ts';
import { NO_CLAIM, questionFields } from '../../client/app-forms.ts';
import { hexToBytes } from '../../client/json.ts';
import { chainOf } from '../../client/ledger/certified-state.ts';
import { fateQuestion, readTransaction } from '../../client/ledger/fate.ts';
import { confirmationPayload } from '../../client/ledger/freshness.ts';
import { verifyOutcomes } from '../../client/ledger/outcome-log.ts';
import { statedIn, statementPayload } from '../../client/ledger/state-statement.ts';
import type { Signed } from '../../client/ledger/user-transaction.ts';
import { toBase64 } from '../../crypto/base64.ts';
import { type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { leafHash } from '../../crypto/merkle.ts';
import { blockToJson } from '../../daemon/http/to-json.ts';
import { UserKey } from '../../keys/user-key.ts';
import { type Certificate, voteSigningBytes } from '../../protocol/base/certificate.ts';
import type { Protocol } from '../../protocol/base/modes.ts';
import { asHeight, asReplicaId } from '../../protocol/base/types.ts';
import { HEADER_BYTES } from '../../protocol/chain/block.ts';
import { transactionTree } from '../../protocol/chain/transaction-tree.ts';
import { HANDOVER_PREFIX_BYTES } from '../../protocol/epoch/handover.ts';
import { type Change, certificateToJson, inclusionToJson } from '../../protocol/verify/verify.ts';
import { frameSigningBytes } from '../../protocol/wire/codec.ts';
import {
  adding,
  controlFor,
  EpochWorld,
  encodeEnd,
  opened,
  raisingRules,
  recovering,
  rekey,
  replicaKey,
  sha256,
  start,
} from '../support/core/epoch-world.ts';

export interface ProofVectors {
  readonly histories: Record<string, { genesis: string; epochs: string[]; recoveries: string[] }>;
  readonly cases: { name: string; history: string; proof: object; facts?: object; reason?: string }[];
}

class Notes extends Ledger {
  /** Also takes a transaction in hex, so that each has a second encoding. */
  override read(bytes: Bytes) {
    return super.read(fromHex(Buffer.from(bytes).toString()) ?? bytes);
  }

  apply({ body }: Signed) {
    if (typeof body.key !== 'string') return { refused: 'no-key' };
    this.state.set(body.key, body.text);
    return { value: body.key };
  }
}

const NAMES = ['a', 'b', 'c', 'd'];
const abc = NAMES.slice(0, 3);
const app = { name: 'notes', version: 1, code: '00'.repeat(32), settings: '{}' };
export const user = new UserKey(new Uint8Array(32).fill(7));
const utf8 = (text: string): Bytes => new TextEncoder().encode(text);
const hashOf = (bytes: Bytes): string => toHex(sha256(bytes));
const setApp = (version: number, from: number | null = null): Change => ({
  change: 'set-app',
  app: { ...app, version },
  from: from === null ? null : asHeight(from),
});
const flipped = (hex: string, at = 0): string => hex.slice(0, at) + (hex[at] === '0' ? '1' : '0') + hex.slice(at + 1);

/** The chain up to block 3, and the changes that follow. The members a, b and c sign, unless a case says otherwise. */
export class History {
  readonly world: EpochWorld;
  /** The first four are in block 1. Block 2 has `late` in its second encoding. */
  readonly sent: Record<'applied' | 'refused' | 'second' | 'third' | 'late' | 'rival' | 'expired' | 'open', Bytes>;
  epochs: string[] = [];
  recoveries: string[] = [];

  constructor(protocol: Protocol = 'pbft', rules = 5, more: ConstructorParameters<typeof EpochWorld>[1] = {}) {
    this.world = new EpochWorld(NAMES, { app, protocol, rules, ...more });
    const sign = (id: number, body: Record<string, unknown>, expires = start + 60_000) =>
      user.sign(this.world.genesis.chainId, body, { id: `${id}`, expires });
    this.sent = {
      applied: sign(0, { key: 'note/Müller', text: 'first' }),
      refused: sign(1, {}),
      second: sign(2, { key: 'note/😀', text: 'second' }),
      third: sign(3, { key: 'other', text: 'third' }),
      late: sign(4, { key: 'note/a', text: 'late' }),
      rival: sign(0, { key: 'rival', text: '' }),
      expired: sign(5, { key: 'expired', text: '' }, start + 2),
      open: sign(5, { key: 'open', text: '' }, start + 3),
    };
    const { applied, refused, second, third, late } = this.sent;
    for (const block of [[applied, refused, second, third], [toHex(late)], ['noise']]) this.decide(...block);
  }

  /** In crash-fault mode, member a alone states the decision. */
  decide(...transactions: readonly (Bytes | string)[]): void {
    const { world } = this;
    world.decide(world.bundle(...transactions));
    const entry = world.blocks.pop()!;
    const vote = { ...entry.certificate, phase: 'decided' } as const;
    const signature = replicaKey('a').sign(voteSigningBytes(world.genesis.chainId, vote));
    const stated: Certificate = { ...vote, signatures: [{ replica: asReplicaId(0), signature }] };
    world.blocks.push(entry.epoch.protocol === 'pbft' ? entry : { ...entry, certificate: stated });
  }

  change(change: Change, newKey?: string): this {
    const joins = newKey === undefined ? {} : { [newKey]: 0 };
    this.decide(controlFor(this.world.epoch, { changes: [change], by: NAMES, joins }));
    this.epochs = this.world.links.map(toHex);
    return this;
  }

  /** Ends epoch 0 at the prepared block 2, and gives d a new key. */
  recover(isAccepted: boolean): this {
    const { block, epoch } = this.world.blocks[1]!;
    const certificate = this.world.prepare(block);
    const changes = recovering(epoch, block.headerBytes, certificate, rekey('d', 'd2'));
    const control = controlFor(epoch, { changes, by: abc, joins: { d2: 0 } });
    const proof = toHex(encodeEnd(epoch, { headerBytes: block.headerBytes, certificate, control }));
    this.epochs = [proof];
    this.recoveries = isAccepted ? [toHex(opened(control).digest)] : [];
    return this;
  }

  receipt(height: number, index: number, more: object = {}) {
    const { block, certificate, epoch } = this.world.blocks[height - 1]!;
    return {
      kind: 'receipt',
      chainId: toHex(epoch.chainId),
      ...(epoch.protocol !== 'pbft' && { trust: 'crash-fault' }),
      header: toHex(block.headerBytes),
      links: [],
      certificate: certificateToJson(certificate),
      index,
      proof: transactionTree(sha256, block.bundles).inclusionProof(index).map(toHex),
      transaction: toBase64(block.bundles[0]!.transactions[index]!),
      ...more,
    };
  }

  /** Executes the blocks up to this height, and returns the ledger's answer with the statements of `by` in `epoch`. */
  async answer(path: string, data: Bytes, { height = 3, epoch = 0, by = abc } = {}) {
    const { chainId } = this.world.genesis;
    const ledger = new Notes();
    const directory = mkdtempSync(join(tmpdir(), 'synod-vectors-'));
    // Only a ledger with a node keeps its outcomes. This one has no timer, so it never calls the node.
    ledger.open({ chainId, name: 'epochs', directory, settings: '{}', node: Object.create(null) });
    let state = { height, time: 0, blockHash: '', hash: '' };
    for (const { block } of this.world.blocks.slice(0, height)) {
      const { header, hash, bundles } = block;
      const { transactions, client } = bundles[0]!;
      const facts = { height: header.height, time: header.time, hash, version: 1, settings: '{}' };
      const executed = ledger.execute({ ...facts, transactions, submitters: transactions.map(() => client) });
      state = { height, time: header.time, blockHash: toHex(hash), hash: toHex(executed.hash) };
    }
    const found = await ledger.query(path, data);
    rmSync(directory, { recursive: true });
    if ('refused' in found) throw new Error(`${path}: ${found.refused}`);
    const chain = chainOf(this.world.document, {
      epochs: this.epochs.map(hexToBytes),
      recoveries: this.recoveries.map(hexToBytes),
    });
    const stated = { ...statedIn(chain.documents[epoch] ?? chain.last, state), epoch };
    const signed = frameSigningBytes(chainId, 'app-statement', statementPayload(stated));
    const statements = by
      .map(replicaKey)
      .map((key) => ({ ...stated, key: toHex(key.publicKey), signature: toHex(key.sign(signed)) }));
    const value = found.value === null ? null : toHex(found.value);
    return {
      ...questionFields({ path, data }),
      ...state,
      value,
      proof: toHex(found.proof ?? new Uint8Array()),
      statements,
      epochs: [] as string[],
    };
  }

  /** Returns the proof that these members have confirmed the challenge at this height. */
  confirm(challenge: string, height: number, by = abc, epoch = 0) {
    const root = leafHash(sha256, hexToBytes(challenge));
    const at = { epoch, height };
    const signed = frameSigningBytes(this.world.genesis.chainId, 'confirmation', confirmationPayload(root, at));
    const confirmations = by
      .map(replicaKey)
      .map((key) => ({ ...at, key: toHex(key.publicKey), signature: toHex(key.sign(signed)) }));
    return { root: toHex(root), index: 0, size: 1, siblings: [], confirmations };
  }

  value = (options?: Parameters<History['answer']>[2]) => this.answer('state', utf8('note/Müller'), options);

  block = (height: number, encoding: 'hex' | 'base64' = 'hex') =>
    blockToJson({ ...this.world.blocks[height - 1]!, links: [] }, encoding);

  /** Returns a file that claims this fate of the bytes, with the ledger's answer about `id`. */
  async fate(bytes: Bytes, id: number, shown: object, options?: Parameters<History['answer']>[2]) {
    const sent = readTransaction(bytes, this.world.genesis.chainId);
    const answer = await this.answer(
      'synod/fate',
      fateQuestion({ ...sent, id: `${id}`, expires: start + 60_000, transaction: hashOf(utf8('none')) }),
      options,
    );
    return { ...answer, kind: 'fate', data: toHex(fateQuestion(sent)), fate: { ...shown, bytes: toHex(bytes) } };
  }
}

async function vectors(): Promise<ProofVectors> {
  const all: ProofVectors = { histories: {}, cases: [] };
  let history = '';
  /** The cases that follow are for a verifier that knows this history. */
  const knowing = (name: string, known: History): History => {
    history = name;
    const { epochs, recoveries, world } = known;
    all.histories[name] = { genesis: Buffer.from(world.document).toString(), epochs, recoveries };
    return known;
  };
  const valid = (name: string, proof: object, facts: object) => all.cases.push({ name, history, proof, facts });
  const invalid = (name: string, proof: object, reason: string) => all.cases.push({ name, history, proof, reason });
  const first = { kind: 'value', key: 'note/Müller', value: 'first', trust: 'byzantine' };

  const plain = knowing('genesis', new History());
  const { sent, world } = plain;
  const receipt = plain.receipt(1, 2);
  const ordered = { kind: 'receipt', height: 1, index: 2, transactionSha256: hashOf(sent.second), trust: 'byzantine' };
  const { certificate } = receipt;
  const above = plain.receipt(2, 0);
  const prepared = certificateToJson(world.prepare(world.blocks[0]!.block));
  valid('a receipt', receipt, ordered);
  valid(
    'a receipt with a later certificate',
    { ...receipt, links: [above.header], certificate: above.certificate },
    ordered,
  );
  invalid(
    'a receipt with a gap in its headers',
    {
      ...plain.receipt(3, 0),
      header: receipt.header,
      links: [plain.receipt(3, 0).header],
      index: 2,
      proof: receipt.proof,
      transaction: receipt.transaction,
    },
    'chain-broken',
  );
  invalid('a receipt of another transaction', { ...receipt, transaction: toBase64(sent.rival) }, 'receipt-range');
  invalid('a receipt with another index', { ...receipt, index: 3 }, 'receipt-range');
  const fourth = plain.receipt(1, 3);
  const halfway = { index: 2.5, proof: fourth.proof.toSpliced(1, 0, '') };
  invalid('a receipt with a fraction as its index', { ...fourth, ...halfway }, 'proof-malformed');
  invalid(
    'a receipt with two signatures',
    { ...receipt, certificate: { ...certificate, signatures: certificate.signatures.slice(1) } },
    'certificate-below-quorum',
  );
  invalid(
    'a receipt with one signature three times',
    { ...receipt, certificate: { ...certificate, signatures: abc.map(() => certificate.signatures[0]) } },
    'certificate-order',
  );
  invalid('a receipt of a block that is only prepared', { ...receipt, certificate: prepared }, 'certificate-phase');

  const value = await plain.value();
  valid('a value', value, { ...first, height: 3, time: start + 3, epoch: 0 });
  valid('an absent key', await plain.answer('state', utf8('none')), { kind: 'value', key: 'none' });
  invalid('another value', { ...value, value: toHex(utf8('"forged"')) }, 'value-unproven');
  invalid('a present key shown as absent', { ...value, value: null }, 'value-unproven');
  invalid('the value of another key', { ...value, data: toHex(utf8('note/Möller')) }, 'value-unproven');
  invalid('another time', { ...value, time: value.time + 1 }, 'state-uncertified');
  invalid('two statements', await plain.value({ by: ['a', 'b'] }), 'state-uncertified');
  invalid('one statement twice', await plain.value({ by: ['a', 'b', 'a'] }), 'state-uncertified');
  invalid('a statement of a stranger', await plain.value({ by: ['a', 'b', 'e'] }), 'state-uncertified');
  invalid('statements of an unknown epoch', await plain.value({ epoch: 1 }), 'state-uncertified');
  const mislabelled = value.statements.map((each) => ({ ...each, epoch: 1 }));
  invalid('statements that name another epoch', { ...value, statements: mislabelled }, 'state-uncertified');
  invalid('a value with a field that nothing proves', { balance: 100, ...value }, 'proof-malformed');

  const outcome = await plain.answer('synod/outcome', sha256(sent.refused));
  const refusal = { height: 1, transaction: hashOf(sent.refused), refused: 'no-key' };
  const changed = (hex: string | null, from: string | RegExp, to: string) =>
    toHex(
      utf8(
        Buffer.from(hex ?? '', 'hex')
          .toString()
          .replace(from, to),
      ),
    );
  valid('an outcome', outcome, { kind: 'outcomes', outcomes: [refusal] });
  valid('several outcomes', await plain.answer('synod/outcomes', utf8('1')), {
    outcomes: [refusal, { value: 'note/😀' }, { value: 'other' }, { height: 2 }],
  });
  invalid('another outcome', { ...outcome, value: changed(outcome.value, 'no-key', 'no-way') }, 'outcome-unproven');
  invalid('an outcome that is shown as another one', { outcomes: [{ height: 1 }], ...outcome }, 'outcome-unproven');
  invalid('an outcome after a byte order mark', { ...outcome, value: `efbbbf${outcome.value}` }, 'outcome-unproven');

  const page = (range: object) => plain.answer('synod/list', utf8(JSON.stringify(range)));
  const notes = await page({ prefix: 'note/' });
  const entries = [
    ['note/Müller', 'first'],
    ['note/a', 'late'],
    ['note/😀', 'second'],
  ];
  const asked = (range: object) => toHex(utf8(JSON.stringify(range)));
  valid('a whole list', notes, { kind: 'list', entries, next: null });
  valid('a list that shows its entries', { entries, next: null, ...notes }, { entries });
  valid('a page of a list', await page({ prefix: 'note/', limit: 2 }), {
    entries: entries.slice(0, 2),
    next: 'note/a',
  });
  valid('the next page', await page({ prefix: 'note/', after: 'note/a' }), { entries: entries.slice(2), next: null });
  valid('an empty list', await page({ from: 'a', to: 'b' }), { entries: [], next: null });
  invalid(
    'a list that lacks an entry',
    { ...notes, value: changed(notes.value, /"note\/a".*\n/, '') },
    'list-unproven',
  );
  invalid(
    'a list that begins too late',
    { ...(await page({ from: 'note/a', prefix: 'note/' })), data: notes.data },
    'list-unproven',
  );
  invalid(
    'a list with an entry of another range',
    { ...notes, data: asked({ prefix: 'note/', to: 'note/b' }) },
    'list-unproven',
  );
  invalid('a list after a byte order mark', { ...notes, value: `efbbbf${notes.value}` }, 'list-unproven');
  invalid('a list above its limit', { ...notes, data: asked({ prefix: 'note/', limit: 2 }) }, 'list-unproven');
  invalid('a list with an unknown bound', { ...notes, data: asked({ prefix: 'note/', upTo: 'a' }) }, 'list-unproven');
  const { outcomes } = verifyOutcomes(hexToBytes(outcome.hash), hexToBytes(outcome.value!), hexToBytes(outcome.proof))!;
  invalid('an outcome that also shows a list', { entries, next: null, outcomes, ...outcome }, 'proof-malformed');

  const applied = { status: 'applied' };
  const conflict = { status: 'conflict' };
  const never = { status: 'never' };
  for (const [name, id, shown] of [
    ['applied', 0, applied],
    ['refused', 1, { status: 'refused' }],
    ['rival', 0, conflict],
    ['expired', 5, never],
  ] as const)
    valid(`a fate: ${shown.status}`, await plain.fate(sent[name], id, shown), {
      kind: 'fate',
      transaction: hashOf(sent[name]),
      ...shown,
      ...(shown === never && { unusedSince: 0 }),
    });
  const repeat = (expires: number) =>
    user.sign(world.genesis.chainId, { text: 'first', key: 'note/Müller' }, { id: '0', expires });
  const keptUntil = start + 1 + 25 * 3_600_000;
  valid('a repeat', await plain.fate(repeat(keptUntil), 0, applied), {
    transaction: hashOf(sent.applied),
    time: start + 1,
  });
  valid('never, although the id was used after the expiry', await plain.fate(repeat(start), 5, never), {
    ...never,
    unusedSince: start + 2,
  });
  const later = new History();
  later.world.pausedMs = 48 * 3_600_000;
  later.decide('noise');
  valid('never, for that repeat two days later', await later.fate(repeat(keptUntil), 0, never, { height: 4 }), {
    ...never,
    unusedSince: start + 3,
  });
  valid('applied in another encoding', await plain.fate(sent.late, 4, applied), applied);
  for (const [name, bytes, id, shown] of [
    ['never, at the very time of the expiry', sent.open, 5, never],
    ['never, by a bucket that has the id', repeat(start + 1), 5, never],
    ['never, for an applied transaction', sent.applied, 0, never],
    ['a conflict, by the outcome of another id', sent.applied, 1, conflict],
    ['a conflict, although applied in another encoding', sent.late, 4, conflict],
    ['applied, with another body', sent.rival, 0, applied],
    ['applied, by an earlier use of the id', repeat(keptUntil + 1), 0, applied],
    ['applied, by a later use of the id', repeat(start), 0, applied],
  ] as const)
    invalid(name, await plain.fate(bytes, id, shown), 'outcome-unproven');
  const lost = await plain.fate(sent.rival, 0, conflict);
  invalid('a fate that also shows another status', { status: 'applied', ...lost }, 'proof-malformed');
  invalid('a fate that also shows a value', { ...lost, fate: { ...lost.fate, value: 5 } }, 'proof-malformed');

  const submission = { kind: 'submission', receipts: [plain.receipt(1, 1)], outcomes: [{ outcomes, ...outcome }] };
  const edited = await plain.fate(sent.refused, 1, { status: 'applied' });
  const paid = { ...submission, receipts: [], outcomes: [await plain.answer('synod/outcome', sha256(sent.applied))] };
  valid('a submission', submission, { kind: 'submission', parts: [{ index: 1 }, { outcomes: [refusal] }] });
  invalid('an empty submission', { ...paid, outcomes: [] }, 'proof-malformed');
  invalid(
    'a receipt with the outcome of another payment',
    { ...paid, receipts: submission.receipts },
    'proof-malformed',
  );
  invalid('an edited fate with the proof of another payment', { ...edited, ...paid }, 'proof-malformed');
  invalid('an answer around its proof', { status: 'committed', height: 777, proof: paid }, 'claim-unchecked');
  const block = plain.block(1);
  valid('a block', block, { kind: 'block', height: 1, transactions: 4 });
  invalid('a block that shows another time', { ...block, header: { ...block.header, time: 1 } }, 'proof-malformed');
  invalid('a block that also shows a fate', { fate: edited.fate, ...block }, 'proof-malformed');
  valid('only the application hash', { ...value, kind: 'state', ...NO_CLAIM }, { kind: 'state', hash: value.hash });
  invalid('the application hash beside a value', { ...value, kind: 'state' }, 'claim-unchecked');

  const replaced = new History().change(rekey('a', 'a2'), 'a2');
  const [end = ''] = replaced.epochs;
  const keysAt = 2 * (HEADER_BYTES + HANDOVER_PREFIX_BYTES);
  const withThief = (proof: string) =>
    proof.slice(0, keysAt) + toHex(replicaKey('e').publicKey) + proof.slice(keysAt + 64);
  const renewed = await replaced.value({ height: 4, epoch: 1, by: ['a2', 'b', 'c'] });
  const byThief = await replaced.value({ height: 4, epoch: 1, by: ['e', 'b', 'c'] });
  const { block: last, epoch: before } = replaced.world.blocks[3]!;
  const control = last.bundles[0]!.transactions[0]!;
  const undecided = encodeEnd(before, {
    headerBytes: last.headerBytes,
    certificate: world.prepare(last, before),
    control,
  });
  valid('a value with its own epoch proof', { ...renewed, epochs: [end] }, { ...first, epoch: 1 });
  invalid('an epoch proof with another next key', { ...byThief, epochs: [withThief(end)] }, 'state-uncertified');
  invalid(
    'an epoch proof with a false signature',
    { ...renewed, epochs: [flipped(end, keysAt + 2 * (4 * 32 + 20))] },
    'state-uncertified',
  );
  invalid('an epoch proof that is only prepared', { ...renewed, epochs: [toHex(undecided)] }, 'state-uncertified');
  const inclusion = (height: number) => inclusionToJson(replaced.world.inclusionAt(height)!);
  const included = { inclusion: inclusion(1) };
  valid('an inclusion proof with the end of its epoch', { ...receipt, ...included, epochs: [end] }, ordered);
  invalid('a receipt with an inclusion proof, and no known end', { ...receipt, ...included }, 'certificate-epoch');
  invalid('a block with an inclusion proof, and no known end', { ...block, ...included }, 'certificate-epoch');
  const recovered = new History().recover(true);
  const afterRecovery = await recovered.value({ height: 2, epoch: 1, by: ['a', 'b', 'd2'] });
  invalid('a recovery that is not accepted', { ...afterRecovery, epochs: recovered.epochs }, 'recovery-unknown');

  const upgraded = knowing('upgrade', new History().change(setApp(2)));
  const ofTwin = await new History().change(setApp(2, 3)).value({ height: 4, epoch: 1 });
  invalid('statements of another epoch with the same number and keys', ofTwin, 'state-uncertified');
  valid('a value after an upgrade', value, { ...first, epoch: 0 });
  valid('an outcome after an upgrade', outcome, { outcomes: [refusal] });
  valid('a receipt after an upgrade', receipt, ordered);
  invalid('a second end of a known epoch', { ...renewed, epochs: [end] }, 'epoch-fork');
  invalid(
    'a state above the end of its epoch',
    await upgraded.change(setApp(3)).value({ height: 5 }),
    'proof-outdated',
  );
  invalid('a state below the start of its epoch', await upgraded.value({ epoch: 1 }), 'state-uncertified');

  knowing('key of d replaced', new History().change(rekey('d', 'd2'), 'd2'));
  valid("a value after another member's key was replaced", value, first);
  valid("a receipt after another member's key was replaced", receipt, ordered);

  knowing('key of a replaced', replaced);
  invalid("a value after a signer's key was replaced", value, 'proof-outdated');
  valid('a value with a statement to spare', await plain.value({ by: NAMES }), first);
  valid('a renewed value', renewed, { ...first, epoch: 1 });
  invalid('a retired key in the new epoch', await replaced.value({ height: 4, epoch: 1 }), 'state-uncertified');
  invalid("a receipt after a signer's key was replaced", receipt, 'inclusion-unproven');
  invalid('a last block with an inclusion proof', { ...replaced.block(4), ...included }, 'inclusion-unproven');
  valid('a renewed receipt', { ...receipt, inclusion: inclusion(1) }, ordered);
  invalid(
    'a receipt with the inclusion proof of another block',
    { ...receipt, inclusion: inclusion(2) },
    'inclusion-unproven',
  );

  knowing('key of a returned', new History().change(rekey('a', 'a2'), 'a2').change(rekey('a', 'a'), 'a'));
  invalid('a value whose key has left and returned', value, 'proof-outdated');

  knowing('fifth member', new History().change(adding('e'), 'e'));
  invalid('three statements, when the quorum has become four', value, 'proof-outdated');
  valid('four statements, when the quorum has become four', await plain.value({ by: NAMES }), first);

  const patched = knowing('patch from block 3', new History().change(setApp(2, 3)));
  valid('a state below a patch', await plain.value({ height: 2 }), first);
  invalid('a patched state', value, 'proof-outdated');
  valid('a receipt of a patched block', plain.receipt(3, 0), { height: 3 });
  const underPatch = await patched.value({ height: 4, epoch: 1 });
  valid('a state after a patch', underPatch, first);
  knowing('patch undone', patched.change(setApp(1, 1)));
  invalid('a state of a patch that was undone', underPatch, 'proof-outdated');

  knowing('recovery at block 2', recovered);
  const base = {
    certificate: certificateToJson(world.prepare(world.blocks[1]!.block)),
    recoveries: recovered.recoveries,
  };
  valid('a state after a recovery', afterRecovery, { ...first, epoch: 1 });
  invalid('a state that a recovery has dropped', value, 'proof-outdated');
  invalid('a state of a recovered epoch', await plain.value({ height: 1 }), 'proof-outdated');
  invalid('a receipt of a dropped block', plain.receipt(3, 0), 'certificate-span');
  invalid('a receipt of a recovered epoch', receipt, 'inclusion-unproven');
  valid("a receipt of a recovery's prepared base", plain.receipt(2, 0, base), { height: 2 });
  knowing('recovery accepted, and not yet seen', Object.assign(new History(), { recoveries: recovered.recoveries }));
  valid('a value with the proof of a recovery', { ...afterRecovery, epochs: recovered.epochs }, first);
  const stolen = await recovered.value({ height: 2, epoch: 1, by: ['e', 'b', 'c'] });
  invalid(
    'a recovery with another next key',
    { ...stolen, epochs: recovered.epochs.map(withThief) },
    'state-uncertified',
  );

  const trusting = { trust: 'crash-fault' };
  knowing('from PBFT to Raft', new History().change({ change: 'set-protocol', protocol: 'raft' }));
  valid('a value rests on trust after a switch to Raft', value, { ...first, ...trusting });
  valid('a receipt rests on trust after a switch to Raft', receipt, { ...ordered, ...trusting });
  const raft = knowing('Raft', new History('raft').change(setApp(2)));
  valid('a receipt with one signature, after an upgrade', raft.receipt(1, 2), { height: 1, ...trusting });
  invalid('a receipt of another chain', receipt, 'chain-mismatch');
  knowing('from Raft to PBFT', raft.change({ change: 'set-protocol', protocol: 'pbft' }));
  invalid('one signature after a switch to PBFT', raft.receipt(1, 2), 'inclusion-unproven');
  valid('a quorum of statements after a switch to PBFT', await raft.value(), { ...first, ...trusting });

  const adopted = new History();
  knowing('from rules 5 to rules 6', adopted.change(raisingRules(adopted.world.epoch, 6)));
  adopted.decide('under rules 6');
  valid('a receipt of rules 5, after a change of the rules', receipt, ordered);
  valid('a receipt after a change of the rules', adopted.receipt(5, 0), { height: 5 });
  const founded = knowing('rules 6', new History('pbft', 6));
  valid('a value of a chain that began with rules 6', await founded.value(), first);
  const unknown = new History('pbft', 6);
  unknown.change(raisingRules(unknown.world.epoch, 99)).decide('under unknown rules');
  invalid('a receipt under unknown rules', unknown.receipt(5, 0, { epochs: unknown.epochs }), 'rules-unknown');
  return all;
}

/** Each history and each case has one line. */
export async function proofVectorsFile(): Promise<string> {
  const { histories, cases } = await vectors();
  const named = Object.entries(histories).map(([name, each]) => `${JSON.stringify(name)}: ${JSON.stringify(each)}`);
  const lines = cases.map((each) => JSON.stringify(each));
  return `{"histories": {\n${named.join(',\n')}\n}, "cases": [\n${lines.join(',\n')}\n]}\n`;
}
