// The console's card that follows one transaction by its digest until it is decided, and says why it gets no further.
// It polls `v1/explain/DIGEST`, and follows that route's links into older blocks.
//
// Nothing here is proved. An answer is shown as one replica's claim, unless `synod console` reports that enough members
// sign the same stage. "Decided" means only ordered, so the card then links to the explorer, which proves the rest.

import { useEffect, useState } from 'preact/hooks';
import type { NetworkOverview } from '../../inspect/reports/feed.ts';
import type { BundleStage } from '../../inspect/subject.ts';
import { capitalize, explorerAddress, joinNames, parseHash, toSentence } from '../format.ts';
import { Card } from './cards.tsx';
import { namesIn } from './history.ts';
import { fetchOrThrow, followExplanation } from './source.ts';

const STAGES = ['pooled', 'proposed', 'prepared', 'committed', 'decided'] as const;
const POLL_MS = 1000;

interface Named {
  readonly name: string;
}

interface Block {
  readonly decided: { readonly proposer: Named; readonly certified: { readonly signers: Named[] } } | null;
  readonly candidates: {
    readonly block: { readonly proposer: Named } | null;
    readonly prepares: Named[];
    readonly commits: Named[];
  }[];
}

/** The fields of /v1/explain/{digest} that the page shows. */
interface Answer {
  readonly replica: Named;
  readonly stage: BundleStage;
  readonly words: string;
  readonly height: number | null;
  readonly block: Block | null;
  readonly location?: string;
  readonly result?: 'applied' | { readonly refused: string };
  /**
   * From `synod console`: the members that sign this stage, if one of them must be honest,
   * and the answers that go further.
   */
  readonly confirmedBy?: string[];
  readonly claims?: Answer[];
}

/** Outlives a visit to the explorer. */
let lastTyped = '';

export function TransactionTracker({ overview }: { overview: NetworkOverview }) {
  const [typed, setTyped] = useState(lastTyped);
  lastTyped = typed;
  const digest = parseHash(typed);
  return (
    <Card title="Follow a transaction">
      <label class="soft small">
        Digest of a bundle, or SHA-256 of a transaction
        <input
          class="digest mono"
          autocomplete="off"
          spellcheck={false}
          value={typed}
          onInput={(event) => setTyped(event.currentTarget.value)}
        />
      </label>
      {digest !== undefined ? (
        <TrackedTransaction key={digest} digest={digest} overview={overview} />
      ) : (
        typed.trim() !== '' && <p role="status">A digest has 64 hexadecimal digits.</p>
      )}
    </Card>
  );
}

function TrackedTransaction({ digest, overview }: { digest: string; overview: NetworkOverview }) {
  const [answer, setAnswer] = useState<Answer | null>(null);
  const [failed, setFailed] = useState(false);

  useEffect(() => {
    let wanted = true;
    // The older blocks do not change, so the card searches them once, and keeps what that search has said.
    let final: Answer | undefined;
    const fetchAndShow = async (path: string): Promise<Answer> => {
      const page: Answer = await (await fetchOrThrow(path)).json();
      if (path.includes('?') && page.location === undefined) final = page;
      const isOnlyFirstPage = page.location !== undefined && page.stage === 'unknown' && !page.claims?.length;
      setAnswer(isOnlyFirstPage ? (final ?? page) : page);
      return page;
    };

    const poll = async () => {
      if (!wanted) return;
      const next = await followExplanation(digest, fetchAndShow, () => wanted && !final).catch(() => null);
      setFailed(next === null);
      // An unknown digest costs the replica a search of its log.
      if (next?.stage !== 'decided' || next.confirmedBy?.length === 0)
        setTimeout(poll, next?.stage === 'unknown' ? 3 * POLL_MS : POLL_MS);
    };

    void poll();
    return () => {
      wanted = false;
    };
  }, [digest]);

  const address = explorerAddress('transaction', digest);
  const hasApplication = answer?.result !== undefined || overview.members.some(({ own }) => own?.app !== undefined);

  return (
    <>
      {answer && <StageList answer={answer} overview={overview} />}
      {[answer ?? [], answer?.claims ?? []].flat().map(({ replica, words, confirmedBy = [] }) => (
        <p key={replica.name}>
          <span class="soft">
            {confirmedBy.length > 0 ? `${joinNames(confirmedBy)} sign this stage. Reported` : 'Not confirmed. Claimed'}{' '}
            by {replica.name}:
          </span>{' '}
          “{toSentence(words, namesIn(overview))}”
        </p>
      ))}
      {answer?.stage === 'decided' && (
        <p>
          {hasApplication && 'Decided means ordered, and an application may still refuse. '}
          <a href={address}>Prove the {hasApplication ? 'outcome' : 'order'}</a>
        </p>
      )}
      {answer?.stage === 'unknown' && (
        <p>
          A node looks for the hash of a transaction only in its latest blocks{hasApplication && ' and outcomes'}.{' '}
          <a href={address}>Search the older blocks</a>
        </p>
      )}
      <p role="status" class={failed ? 'alarm' : 'unseen'}>
        {failed
          ? 'The server gave no answer. This page keeps asking.'
          : answer && `${answer.stage}, says ${answer.replica.name}`}
      </p>
    </>
  );
}

function StageList({ answer, overview }: { answer: Answer; overview: NetworkOverview }) {
  const stageIndex = (stage: string) => (STAGES as readonly unknown[]).indexOf(stage);
  const { decided, candidates = [] } = answer.block ?? {};
  // The answer does not say which of several rival blocks holds the transaction.
  const candidate = candidates.length === 1 ? candidates[0] : undefined;
  const proposer = (decided ?? candidate?.block)?.proposer;

  const describeVoters = (voters: Named[] = []) =>
    voters.length > 0 && `by ${joinNames(voters.map(({ name }) => name))}`;
  const isClaim = !answer.confirmedBy?.length;
  const details = {
    pooled: answer.stage === 'pooled' && `at ${joinNames(isClaim ? [answer.replica.name] : answer.confirmedBy!)}`,
    proposed: proposer && describeVoters([proposer]),
    prepared: describeVoters(candidate?.prepares),
    committed: describeVoters(decided?.certified.signers ?? candidate?.commits),
    decided: answer.stage === 'decided' && `in block ${answer.height}${isClaim ? `, says ${answer.replica.name}` : ''}`,
  };

  return (
    <ol class={isClaim ? 'way claimed' : 'way'}>
      {STAGES.filter((stage) => stage !== 'prepared' || overview.chain.protocol === 'pbft').map((stage) => (
        <li
          key={stage}
          class={stageIndex(stage) <= stageIndex(answer.stage) ? 'reached' : ''}
          aria-current={stage === answer.stage ? 'step' : undefined}
        >
          <b>{stage === 'decided' && Object(answer.result).refused ? 'Decided, and refused' : capitalize(stage)}</b>{' '}
          <span class="soft small">{details[stage]}</span>
        </li>
      ))}
    </ol>
  );
}
