// `synod audit evidence`: collects the evidence that replicas have stored, from their HTTP
// APIs or from one node's files.
//
// No replica is trusted. Each record is verified here against the genesis document and the epoch proofs, and an invalid
// record is reported and skipped. So a replica can withhold evidence, but cannot accuse an honest member. `--out` also
// saves the new-view messages that replicas keep, which `synod audit forks` needs for a fork across views.
//
// A replica also cannot fill this process's memory. Each file is verified before the next one is fetched, and the
// command stops asking a replica that has sent more than an honest one can keep.

import {
  decodeEvidenceFile,
  EVIDENCE_FILE_BYTES_MAX,
  type EvidenceFile,
  type EvidenceRecord,
  encodeEvidenceFile,
  encodeProvenEvidenceFile,
  proofRecordsBytes,
  readEvidenceFile,
} from '../../client/proofs/evidence-file.ts';
import { LeadingProofs } from '../../client/proofs/file-proofs.ts';
import { describeOffence } from '../../client/proofs/offences.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import { REPORTED_EVIDENCE_BYTES_MAX } from '../../daemon/inspect/reports/self-report.ts';
import { collectEvidenceFile, EVIDENCE_LIMITS } from '../../daemon/replica/evidence-store.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain, ProvenEvidence } from '../../protocol/verify/verify.ts';
import { fetchLatestEpochs } from '../shared/clients.ts';
import { CommandError } from '../shared/errors.ts';
import { findNetwork, networkCommand, readNetwork, readNodeConfig } from '../shared/network.ts';
import type { NodeApi } from '../shared/node-api.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { formatTable, paletteFor, printNotice, writeJson, writeLine } from '../shared/output.ts';
import { overwriteOption, planOutput } from '../shared/output-files.ts';
import { chainDataMode, EVIDENCE_FILE } from '../shared/proof-file.ts';
import { evidenceBytesMax, fetchEvidenceIds, fetchStatus } from '../shared/replica-http.ts';

const define = () =>
  networkCommand('evidence')
    .summary('list proofs that members have signed conflicting messages')
    .description(
      'On success, each listed member has provably signed conflicting messages (equivocation, double-signing), and ' +
        'an empty list means that every asked replica has answered and keeps no such evidence.',
    )
    .option(
      '--offline',
      'read the evidence from the disk of one node, which --network names, instead of asking the replicas; the ' +
        'node may be running',
    )
    .option(
      '--out <file>',
      'also save the evidence to this new file, for `synod verify` or `synod audit forks`; the file includes the signed ' +
        'messages of past leader changes, which an audit may need',
    )
    .addOption(overwriteOption(EVIDENCE_FILE))
    .option('--json', 'print JSON')
    .addOption(timeoutOption('how long to wait for each answer of a replica', '10s'))
    .addHelpText(
      'after',
      `
The command asks each replica whose HTTP API is known. If a replica's HTTP API is reachable only on its own host,
run the command there with --offline.
The exit code is 4 if no replica answers, or if no evidence is found and an answer is missing or incomplete.

Examples:
  $ synod audit evidence --network net
  $ synod audit evidence --offline --out north.witness
  $ synod verify north.witness --network genesis.json
  $ synod audit forks *.chain *.witness --network genesis.json`,
    );

type Options = OptionsOf<typeof define>;

export const evidenceCommand = () => define().action(listEvidence);

/** The verified records from one source. */
interface SourceRecords {
  readonly from: string;
  readonly records: readonly { readonly record: EvidenceRecord; readonly evidence: EvidenceFile }[];
  /** False if a file or a record was left out. */
  readonly isWhole: boolean;
}

interface MergedPiece {
  readonly id: string;
  readonly proven: ProvenEvidence;
  readonly keptBy: string[];
}

async function listEvidence(options: Options): Promise<void> {
  const file = planOutput('--out', options.out, { kind: EVIDENCE_FILE, overwrite: options.overwrite });
  const { genesis, epochs, sources, silent } = await (options.offline ? readNodeEvidence : fetchNetworkEvidence)(
    options,
  );
  const { records, found, views } = mergeEvidence(sources);

  if (file !== undefined) {
    if (records.length === 0) printNotice(`${file.path}: not written, because nothing is kept`);
    else
      await file.write(encodeProvenEvidenceFile(genesis, records, { epochs, crypto: native }), chainDataMode(epochs));
  }

  const incomplete = [...silent, ...sources.flatMap(({ from, isWhole }) => (isWhole ? [] : from))];
  if (found.length === 0 && incomplete.length > 0)
    throw new CommandError({
      code: 'evidence-incomplete',
      sentence: `no evidence was found, but the answer of ${incomplete.join(', ')} is missing or incomplete`,
      remedy:
        'If a replica is down, use --offline on its host. If a file in its data/evidence is invalid, move that file away.',
    });

  if (options.json === true) {
    const pieces = found.map(({ id, proven: { culprit, conflict }, keptBy }) => ({
      id,
      culprit: { replica: culprit.id, name: culprit.name },
      ...conflict,
      words: describeOffence(conflict),
      keptBy,
    }));
    return writeJson({ evidence: pieces, newViews: views, asked: sources.map(({ from }) => from) });
  }

  const { red, dim } = paletteFor(process.stdout);
  if (found.length === 0)
    await writeLine(`no evidence against anybody, says ${sources.map(({ from }) => from).join(', ')}`);
  else {
    const rows = found.map(({ id, proven: { culprit, conflict }, keptBy }) => [
      culprit.name,
      describeOffence(conflict),
      keptBy.join(','),
      id,
    ]);
    for (const [index, line] of formatTable([['culprit', 'what it did', 'kept by', 'piece'], ...rows]).entries())
      await writeLine(index === 0 ? dim(line) : red(line));
  }

  if (options.out !== undefined && records.length > 0)
    await writeLine(`${options.out}: ${found.length} pieces of evidence, ${views.length} new-views`);
}

interface CollectedEvidence {
  readonly genesis: Genesis;
  /** The known epochs, including those that the sources prove. */
  readonly epochs: EpochChain;
  readonly sources: SourceRecords[];
  /** The replicas that were asked, and have not answered. */
  readonly silent: readonly string[];
}

type History = Pick<CollectedEvidence, 'genesis' | 'epochs'>;

async function readNodeEvidence(options: Options): Promise<CollectedEvidence> {
  const config = readNodeConfig(options);
  const { genesis, epochs } = readNetwork(options);
  const from = config.member;
  let isDamaged = false;
  const bytes = await collectEvidenceFile(config.evidenceDir, genesis, epochs, (problem) => {
    printNotice(`${from}: left out a file: ${problem}`);
    isDamaged = true;
  });

  const { records, isWhole } =
    bytes === null ? { records: [], isWhole: true } : verifyEvidenceRecords(from, { genesis, epochs }, bytes);
  return { genesis, epochs, sources: [{ from, records, isWhole: isWhole && !isDamaged }], silent: [] };
}

async function fetchNetworkEvidence(options: Options): Promise<CollectedEvidence> {
  const network = findNetwork(options);
  const { genesis, replicas, endpoints } = network;
  const epochs = await fetchLatestEpochs(network);

  const sources: SourceRecords[] = [];
  const silent: string[] = [];
  const unknown = replicas.filter(({ name }) => !endpoints.some((endpoint) => endpoint.name === name));
  for (const { name: known, api } of [...endpoints, ...unknown.map(({ name }) => ({ name, api: null }))]) {
    const name = known ?? hidePasswordOf(`${api?.url}`);
    const answering = api === null || known === null ? undefined : await fetchStatus(api, options.timeout);
    if (answering && answering.node.name !== known) {
      printNotice(`${name}: another replica answers at ${api?.url}; run this with --offline on its host`);
      silent.push(name);
      continue;
    }

    const theirs = api === null ? null : await fetchEvidence(name, api, { genesis, epochs }, options.timeout);
    if (api === null) printNotice(`${name}: its HTTP API is not known; run this with --offline on its host`);
    else if (theirs !== null) sources.push(theirs);
    else {
      printNotice(`${name}: no answer from ${api.url}`);
      silent.push(name);
    }
  }

  if (sources.length > 0) return { genesis, epochs, sources, silent };
  throw new CommandError({
    code: 'no-replica-answers',
    sentence: `none of ${replicas.length} replicas answered`,
    remedy: 'Are they running? If a replica is down or on another host, use --offline on its host.',
  });
}

/** Returns the verified records of one replica. Null if its list of files is missing, late or malformed. */
async function fetchEvidence(
  from: string,
  api: NodeApi,
  history: History,
  timeoutMs: number,
): Promise<SourceRecords | null> {
  const ids = await fetchEvidenceIds(api, timeoutMs);
  if (ids === null) return null;

  const records: SourceRecords['records'][number][] = [];
  let bytes = 0;
  let isWhole = true;
  for (const [index, id] of ids.entries()) {
    const { filesMax, bytesMax } = evidenceLimitsPerReplica(history.epochs);
    if (index >= filesMax || bytes > bytesMax) {
      printNotice(`${from}: left out ${ids.length - index} files: it sends more than a replica keeps`);
      return { from, records, isWhole: false };
    }

    const fileBytesMax = evidenceBytesMax(history.epochs);
    const answer = await api.fetchRaw(`/v1/evidence/${encodeURIComponent(id)}`, timeoutMs, fileBytesMax);
    if (answer === null) {
      printNotice(`${from}: left out a file: it is late or too large`);
      isWhole = false;
      continue;
    }
    // A new-view that was dropped since the list was made is no reason to lose the rest.
    if (answer.status === 404) continue;
    if (answer.status >= 400) {
      printNotice(`${from}: left out a file: the answer has the status ${answer.status}`);
      isWhole = false;
      continue;
    }

    const file = verifyEvidenceRecords(from, history, answer.body);
    for (const record of file.records) records.push(record);
    bytes += answer.body.length - file.proofBytes;
    isWhole &&= file.isWhole;
  }
  return { from, records, isWhole };
}

/** [ACC-2] Returns the most files that an honest replica keeps, and their bytes without epoch proofs. */
function evidenceLimitsPerReplica({ documents }: EpochChain) {
  const { piecesPerMemberMax, bytesPerMemberMax, newViewsMax, newViewBytesMax } = EVIDENCE_LIMITS;
  const everMembers = documents.flatMap(({ members }) => members.map(({ name, publicKey }) => name + toHex(publicKey)));
  const members = new Set(everMembers).size;

  // Beyond a member's room, a replica keeps one small piece for each key.
  const filesMax = newViewsMax + members * (piecesPerMemberMax + 1);
  const bytesMax = newViewBytesMax + members * (bytesPerMemberMax + REPORTED_EVIDENCE_BYTES_MAX);
  return { filesMax, bytesMax: Math.min(bytesMax, EVIDENCE_FILE_BYTES_MAX) };
}

/**
 * Returns the valid records of a file, and the bytes that its valid epoch proofs take.
 * Reports and skips invalid records: a replica may lie, and a file may be damaged.
 */
function verifyEvidenceRecords(from: string, { genesis, epochs }: History, file: Bytes) {
  const records: SourceRecords['records'][number][] = [];
  const inside = decodeEvidenceFile(file, genesis.chainId);
  if ('refused' in inside) {
    printNotice(`${from}: left out a file: ${inside.problem} [${inside.refused}]`);
    return { records, proofBytes: 0, isWhole: false };
  }

  const proofs = new LeadingProofs(epochs);
  let proofBytes = 0;
  let isWhole = true;
  for (const { sort, bytes } of inside) {
    // A view would keep the whole file in memory, and every file repeats the epoch proofs.
    const record = { sort, bytes: new Uint8Array(bytes) };
    if (sort === 'proof') {
      const problem = proofs.verifyNext(record.bytes);
      if (problem !== null) {
        printNotice(`${from}: left out a file: ${problem.problem} [${problem.refused}]`);
        return { records, proofBytes, isWhole: false };
      }
      proofBytes += proofRecordsBytes([bytes]);
      continue;
    }

    const evidence = readEvidenceFile(encodeEvidenceFile(genesis.chainId, [record]), genesis, native, epochs);
    if ('refused' in evidence) {
      printNotice(`${from}: skipped an invalid record: ${evidence.problem} [${evidence.refused}]`);
      isWhole = false;
    } else records.push({ record, evidence });
  }
  return { records, proofBytes, isWhole };
}

/** Merges the pieces and new-views of all sources, without duplicates. */
function mergeEvidence(sources: readonly SourceRecords[]) {
  const records = new Map<string, EvidenceRecord>();
  const piecesById = new Map<string, MergedPiece>();
  const views = new Set<number>();

  for (const { from, records: theirs } of sources)
    for (const { record, evidence } of theirs) {
      const id = toHex(native.sha256(record.bytes).subarray(0, 16));
      records.set(id, record);
      for (const { signed } of evidence.statements)
        if (signed.message.kind === 'new-view') views.add(signed.message.view);
      for (const { proven } of evidence.pieces) {
        const piece = piecesById.get(id) ?? { id, proven, keptBy: [] };
        piece.keptBy.push(from);
        piecesById.set(id, piece);
      }
    }

  return {
    records: [...records.values()],
    found: [...piecesById.values()].sort((a, b) => a.proven.culprit.id - b.proven.culprit.id),
    views: [...views].sort((a, b) => a - b),
  };
}
