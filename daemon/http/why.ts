// GET /v1/why and GET /v1/explain: what this replica waits for, and how far a height, a bundle or a transaction has
// come. This file gathers the facts, and daemon/inspect/why/ turns them into causes with stable codes and into
// sentences. The client API uses the same class for `synod why`.
//
// A digest may be that of a bundle or of a transaction. It is looked up in the application's index of transactions,
// the core, the newest blocks, the rest of the log, and finally the recent refusals. So the answer for a transaction
// that is only stuck reads no segment. The searches are bounded, so `unknown` does not prove that the transaction was
// never ordered. If older blocks remain, the answer has a link to them (inspect/search-links.ts).

import { equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { asHash, asHeight, asMillis, type Hash, type Height, type ReplicaId } from '../../protocol/base/types.ts';
import { isBlockMissing } from '../../protocol/chain/gaps.ts';
import { SEARCHED_COST_MAX } from '../../protocol/engine/explain.ts';
import { memoryCostOf } from '../../protocol/engine/mempool-limits.ts';
import type { CandidateBlock } from '../../protocol/explanation.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { ReceiptTracker } from '../gateway/receipt-tracker.ts';
import type { RecentRefusals } from '../gateway/recent-refusals.ts';
import { explanationPath, type ProgressQuestion } from '../inspect/search-links.ts';
import type { BundleFacts, BundleStage, DecidedFacts, HeightFacts } from '../inspect/subject.ts';
import { describeBundle, describeHeight } from '../inspect/subject.ts';
import { type Diagnosis, diagnose, isBetweenViews } from '../inspect/why/diagnosis.ts';
import { diagnosisToJson } from '../inspect/why/diagnosis-json.ts';
import type { Report } from '../inspect/why/schema.ts';
import { createFormatter, describeCause } from '../inspect/why/words.ts';
import type { ReplicaPort } from '../ports.ts';
import type { AppApi } from './app-api.ts';
import { type Exchange, isProblem, jsonReply } from './exchange.ts';
import { parameters, parseInteger } from './parameters.ts';
import { httpProblem } from './problem.ts';

/** Explanations that read the log at once. */
const readsMax = 2;
/** The number of recent blocks to search for a transaction. Only an application has an index of transactions. */
const blocksSearchedMax = 64;

export interface DiagnosisRoutesParts {
  readonly replica: ReplicaPort;
  readonly tracker: Pick<ReceiptTracker, 'getCertifiedBlock' | 'searchBelow'>;
  readonly refusals: Pick<RecentRefusals, 'find'>;
  readonly app?: Pick<AppApi, 'findTransaction'> | undefined;
  report(): Report;
}

export class DiagnosisRoutes {
  readonly #parts: DiagnosisRoutesParts;
  #reads = 0;

  constructor(parts: DiagnosisRoutesParts) {
    this.#parts = parts;
  }

  /** Returns this replica's own diagnosis, and its input. */
  ownDiagnosis() {
    const { genesis, document, self } = this.#parts.replica;
    const report = this.#parts.report();
    const members = document.members.map(({ name }) => name);
    const { draining, writingMs, service, app, duplicates, failures, throttled, isUplinkFull } = report;
    return {
      replica: this.#withMemberName(self),
      chain: { name: genesis.name, chainId: toHex(genesis.chainId), members },
      ...diagnosisToJson(report, members, (id) => this.#withMemberName(id)),
      appState: report.state,
      damage: report.damage,
      slowUplink: report.slowUplink,
      ...{ draining, writingMs, service, app: app ?? undefined, duplicates, failures, throttled, isUplinkFull },
    };
  }

  async serveExplanation({ path, query, account }: Exchange) {
    const below = query.has('below') ? parseInteger(query.get('below'), parameters.below) : undefined;
    if (isProblem(below)) return below;

    if (this.#reads >= readsMax) return httpProblem('busy', 'too many explanations at once', { retryAfterSeconds: 1 });
    this.#reads += 1;
    const question = { subject: path.get('subject') ?? '', below };
    const found = await this.explainProgress(question, account).finally(() => (this.#reads -= 1));
    return 'stage' in found ? jsonReply(200, found) : found;
  }

  /** Returns how far a height or a digest has come, or a problem. */
  async explainProgress({ subject, below }: ProgressQuestion, account: TimeAccount) {
    const digest = subject.length === 64 ? fromHex(subject) : undefined;
    const height = /^\d{1,16}$/.test(subject) ? Number(subject) : 0;
    const isHeight = Number.isSafeInteger(height) && height > 0;
    if (digest === undefined && !isHeight)
      return httpProblem('path-invalid', 'a height is an integer from 1, a digest 64 characters of hex', {
        field: 'subject',
      });

    return digest === undefined
      ? this.#explainHeight(asHeight(height), account)
      : this.#explainBundle(asHash(digest), below, account);
  }

  // ---- a height ---------------------------------------------------------------------------------------------------

  async #explainHeight(height: Height, account: TimeAccount) {
    const facts = await this.#gatherHeightFacts(height, account);
    return { replica: this.#withMemberName(this.#parts.replica.self), ...this.#heightToJson(facts) };
  }

  async #gatherHeightFacts(height: Height, account: TimeAccount): Promise<HeightFacts> {
    const { replica, tracker } = this.#parts;
    const { log, document } = replica;
    // Read the log first, so that the core's answer is at least as recent.
    const chain = await tracker.getCertifiedBlock(height, account);
    const explanation = replica.explainHeight(height);

    // The core does not know the blocks below a gap.
    const isPast = explanation.stage === 'decided' || explanation.stage === 'pruned';
    return {
      explanation: isPast ? { ...explanation, stage: isBlockMissing(log, height) ? 'pruned' : 'decided' } : explanation,
      decided: chain === undefined ? null : decidedFacts(chain),
      head: replica.head().height,
      lowest: log.lowest,
      gaps: log.gaps,
      quorum: quorumsOf(document).quorum,
      members: document.members.length,
      trusted: !isByzantine(document.protocol),
      diagnosis: this.#diagnose(),
    };
  }

  #heightToJson(facts: HeightFacts) {
    const { explanation, decided, head, lowest, quorum, diagnosis } = facts;
    const { height, stage, view, candidates } = explanation;
    const withMemberNames = (ids: readonly ReplicaId[]) => ids.map((id) => this.#withMemberName(id));
    return {
      height,
      stage,
      view,
      head,
      lowest,
      quorum,
      words: describeHeight(facts, this.#createFormatter()),
      decided:
        decided === null
          ? null
          : {
              ...decided,
              hash: toHex(decided.hash),
              proposer: this.#withMemberName(decided.proposer),
              certified: { ...decided.certified, signers: withMemberNames(decided.certified.signers) },
            },
      candidates: candidates.map((candidate) => this.#candidateToJson(candidate)),
      causes: stage === 'decided' || stage === 'pruned' ? [] : this.#describeCauses(diagnosis),
    };
  }

  #candidateToJson({ hash, block, prepares, commits, ...rest }: CandidateBlock) {
    const withMemberNames = (ids: readonly ReplicaId[]) => ids.map((id) => this.#withMemberName(id));
    return {
      hash: toHex(hash),
      block: block === null ? null : { ...block, proposer: this.#withMemberName(block.proposer) },
      prepares: withMemberNames(prepares),
      commits: withMemberNames(commits),
      ...rest,
    };
  }

  // ---- a bundle, or a transaction -----------------------------------------------------------------------------------

  async #explainBundle(wantedHash: Hash, below: number | undefined, account: TimeAccount) {
    const facts = await this.#gatherBundleFacts(wantedHash, below, account);
    const { stage, transaction, height, index, result, mempool, refused, digest, search } = facts;
    const block = facts.block ?? (height === null ? null : await this.#gatherHeightFacts(height, account));

    return {
      replica: this.#withMemberName(this.#parts.replica.self),
      digest: toHex(wantedHash),
      bundle: digest === null ? null : toHex(digest),
      transaction,
      stage,
      words: describeBundle(facts, this.#createFormatter()),
      height,
      index,
      result,
      mempool,
      refused,
      block: block === null ? null : this.#heightToJson(block),
      causes: stage === 'pooled' ? this.#describeCauses(facts.diagnosis) : [],
      ...(search && {
        searched: search.searched,
        location: `/${explanationPath({ subject: toHex(wantedHash), below: search.below })}`,
      }),
    };
  }

  async #gatherBundleFacts(
    wantedHash: Hash,
    below: number | undefined,
    account: TimeAccount,
  ): Promise<BundleFacts & { readonly digest: Hash | null }> {
    const { replica, tracker, refusals } = this.#parts;
    const explanation = replica.explain();
    const defaults = {
      digest: wantedHash,
      transaction: null,
      height: null,
      index: null,
      mempool: null,
      refused: null,
      block: null,
      diagnosis: this.#diagnose(),
      primary: isBetweenViews(explanation) ? null : explanation.primary,
      self: replica.self,
    } as const;

    // A link only goes on with the search of the log.
    const recent = below === undefined ? await this.#findInRecentPlaces(wantedHash, account) : null;
    if (recent !== null) return { ...defaults, ...recent };

    const { found, searched, stoppedAt } = await tracker.searchBelow(wantedHash, below ?? Infinity, account);
    if (found !== null) {
      const { header } = found.maker.chain.block;
      return { ...defaults, stage: 'decided', height: header.height, index: found.receipt.firstTransaction };
    }

    // [SEG-8] A decided bundle gets these two refusals if it is sent again, so they count only after the whole search.
    const refused = refusals.find(wantedHash);
    const mayBeDecided = stoppedAt !== null && (refused?.code === 'expired' || refused?.code === 'sequence-passed');
    if (refused !== null && !mayBeDecided)
      return { ...defaults, stage: refused.code === 'expired' ? 'expired' : 'refused', refused };

    const unknown = { ...defaults, digest: null, stage: 'unknown' } as const;
    return stoppedAt === null ? unknown : { ...unknown, search: { searched, below: stoppedAt + 1 } };
  }

  /** [SEG-8] Asks the application's index, the core and the newest blocks, in that order. */
  async #findInRecentPlaces(wantedHash: Hash, account: TimeAccount) {
    // A copy of an executed transaction may wait in the mempool.
    const executed = await this.#parts.app?.findTransaction(wantedHash, account);
    if (executed) return { ...executed, stage: 'decided' as const };

    // For the search in the mempool, and for the one in the newest blocks.
    account.surcharge(2 * SEARCHED_COST_MAX * account.prices.byte);
    const { digest, transaction, height, mempool } = this.#parts.replica.explainBundle(wantedHash);
    if (digest !== null && height !== null) {
      const block = await this.#gatherHeightFacts(height, account);
      return { digest, transaction, stage: bundleStageOf(block), height, mempool, block, diagnosis: block.diagnosis };
    }
    if (digest !== null && mempool !== null) return { digest, transaction, stage: 'pooled' as const, mempool };

    return this.#searchRecentBlocks(wantedHash, account);
  }

  /** Searches the newest blocks, for a few milliseconds at most. */
  async #searchRecentBlocks(wantedHash: Hash, account: TimeAccount) {
    const { replica, tracker } = this.#parts;
    const { sha256 } = replica.crypto;
    const head = replica.head().height;
    const lowest = Math.max(1, replica.log.lowest, head - blocksSearchedMax + 1);

    let cost = 0;
    for (let height: number = head; height >= lowest; height--) {
      const chain = await tracker.getCertifiedBlock(asHeight(height), account);
      if (chain === undefined) continue;

      let index = 0;
      for (const bundle of chain.block.bundles) {
        const { digest, transactions } = bundle;
        cost += memoryCostOf(bundle);
        if (cost > SEARCHED_COST_MAX) return null;

        const transaction = transactions.findIndex((each) => equalBytes(sha256(each), wantedHash));
        if (equalBytes(digest, wantedHash))
          return { stage: 'decided' as const, height: chain.block.header.height, index };
        if (transaction >= 0)
          return {
            stage: 'decided' as const,
            digest,
            transaction,
            height: chain.block.header.height,
            index: index + transaction,
          };
        index += transactions.length;
      }
    }
    return null;
  }

  // ---- shared -------------------------------------------------------------------------------------------------------

  #diagnose(): Diagnosis {
    return diagnose(this.#parts.report());
  }

  #describeCauses({ causes }: Diagnosis) {
    const formatter = this.#createFormatter();
    return causes.map((cause) => ({ code: cause.code, words: describeCause(cause, formatter) }));
  }

  #createFormatter() {
    const { replica } = this.#parts;
    return createFormatter(
      replica.explain(),
      replica.document.members.map(({ name }) => name),
      replica.document.protocol,
    );
  }

  #withMemberName(replica: ReplicaId) {
    return { replica, name: this.#parts.replica.document.members[replica]?.name ?? `replica ${replica}` };
  }
}

function decidedFacts({
  block,
  links,
  certificate,
}: Awaited<ReturnType<ReceiptTracker['getCertifiedBlock']>> & object): DecidedFacts {
  const { header, hash } = block;
  return {
    hash,
    time: asMillis(header.time),
    proposer: header.proposer,
    bundles: header.bundleCount,
    transactions: header.transactionCount,
    certified: {
      height: asHeight(header.height + links.length),
      view: certificate.view,
      signers: certificate.signatures.map((by) => by.replica),
    },
  };
}

/** A bundle in a block has the stage of that block. */
function bundleStageOf({ explanation: { stage } }: HeightFacts): BundleStage {
  if (stage === 'unknown') return 'proposed';
  return stage === 'pruned' ? 'decided' : stage;
}
