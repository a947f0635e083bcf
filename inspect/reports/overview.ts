// The picture of `synod console`, made from the signed reports of all members.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { printable } from '../../protocol/base/printable.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { actionOf } from '../why/diagnosis.ts';
import { marginFor } from '../why/margin.ts';
import { diagnoseNetwork, networkSpeech } from '../why/network.ts';
import { actionWords, named, networkHeadline } from '../why/words.ts';
import { Convictions } from './convictions.ts';
import { Examiner } from './examiner.ts';
import type { Finding, Picture } from './feed.ts';
import { blockEntry, factsOf, findingOf, median } from './picture.ts';
import { Ring } from './ring.ts';
import type { SelfReport } from './self-report.ts';

/** By member: its fresh report, or the reason why there is none. */
type Answers = ReadonlyMap<string, { readonly report: SelfReport | null; readonly problem: string }>;

export class Overview {
  readonly ring = new Ring();
  readonly #genesis: Genesis;
  readonly #epochs: EpochChain;
  /** For each member, the height of its last commit time in the ring. */
  readonly #timed = new Map<ReplicaId, number>();
  readonly #convictions: Convictions;
  #examiner: Examiner;
  #last: Picture | null = null;

  constructor(genesis: Genesis, epochs: EpochChain) {
    this.#genesis = genesis;
    this.#epochs = epochs;
    this.#convictions = new Convictions({ genesis, epochs, crypto: native });
    this.#examiner = new Examiner(epochs.last, this.#convictions);
  }

  /** Returns the picture for the latest answers, by member name. Adds the changes to the ring. */
  update(answers: Answers, now: number): Picture {
    const document = this.#epochs.last;
    if (document.epoch !== this.#examiner.document.epoch) {
      this.#examiner = new Examiner(document, this.#convictions);
      this.#timed.clear();
      this.ring.add({ type: 'epoch', at: Date.now(), epoch: document.epoch });
    }
    const all = new Map<ReplicaId, SelfReport>();
    for (const { id, name } of document.members) {
      const report = answers.get(name)?.report;
      if (report) all.set(id, report);
    }
    const { reports, findings } = this.#examiner.examine(all, now);
    const picture = this.#picture(answers, reports, findings);
    if (reports.length > 0) this.#record(picture, reports);
    return picture;
  }

  #picture(answers: Answers, reports: readonly SelfReport[], findings: readonly Finding[]): Picture {
    const { document, head } = this.#examiner;
    const { members } = document;
    const { quorum, oneHonest } = quorumsOf(document);
    const grave = findings.filter(({ code }) => code !== 'accused');
    const liars = members.filter(({ name }) => grave.some(({ who }) => who.includes(name))).map(({ id }) => id);
    const asked = members
      .filter(({ id }) => !liars.includes(id))
      .map(({ id }) => ({ replica: id, report: reports.find(({ explanation }) => explanation.self === id) ?? null }));
    const network = diagnoseNetwork({ members: members.length, quorum, asked });
    const speech = networkSpeech(asked, (id) => members[id]?.name ?? `replica ${id}`);
    const margin = marginFor(
      network.margin.voting.filter((id) => !liars.includes(id)),
      { members: members.length, quorum, votesCounted: network.margin.votesCounted },
    );
    const lead =
      median(reports, ({ explanation }) => explanation.view + explanation.primary / members.length)?.explanation ??
      null;
    const proven = [...new Set(reports.flatMap(({ explanation }) => explanation.proven))];
    // A member that only this console cannot use comes last, because the network is not affected.
    const said = network.causes.filter(({ cause }) => cause.code !== 'door-silent');
    const unheard = network.causes.flatMap(({ cause }) => (cause.code === 'door-silent' ? cause.who : []));
    const sources = said.map(({ cause, by }) =>
      by.length > 0 && by.length < oneHonest && cause.who.some((id) => !by.includes(id))
        ? ` (according to ${named(by, speech)})`
        : '',
    );
    const causes = said
      .map(({ cause }) => findingOf(cause, speech))
      .map((each, i) => ({ ...each, words: each.words + sources[i] }));
    const minor = [
      ...findings.filter((each) => !grave.includes(each)),
      ...unheard.map((id) => unheardOf(speech.nameOf(id), answers)),
    ];
    const isStopped = network.state !== 'idle' && network.state !== 'ordering';
    const top = grave.find(({ code }) => code === 'fork' || !isStopped) ?? (said.length === 0 ? minor[0] : undefined);
    const action = actionOf(said.map(({ cause }) => cause));
    const told = networkHeadline(network.state, said[0]?.cause ?? null, lead && { ...lead, ...head }, speech, margin);
    return {
      ...factsOf({
        genesis: this.#genesis,
        epochs: this.#epochs,
        document,
        ring: this.ring,
        reports,
        lead,
        head,
        margin,
        faulty: [...liars, ...proven],
      }),
      source: { kind: 'console', name: 'synod console' },
      level: isStopped || top?.code === 'fork' ? 'stopped' : top || said.length > 0 ? 'warning' : 'well',
      headline: top?.words ?? told + (sources[0] ?? ''),
      action: top ? remedyOf(top) : action && actionWords(action, speech),
      causes: [...new Set([...(top ? [top] : []), ...causes, ...grave, ...minor])],
      accusations: [
        ...findings,
        ...proven.map((id) => findingOf({ code: 'proven-faulty', who: [id], since: null }, speech)),
      ],
    };
  }

  #record(picture: Picture, reports: readonly SelfReport[]): void {
    const { at, view, primary, causes } = picture;
    const { head, document } = this.#examiner;
    const last = this.#last;
    this.#last = picture;
    if (view !== last?.view || primary !== last.primary)
      this.ring.add(
        primary === null
          ? { type: 'view-change', at, view, reason: causes[0]?.words ?? '' }
          : { type: 'view', at, view, primary },
      );
    if (last !== null && head.height > last.head.height) {
      const bytes = reports.find(
        ({ header }) => header && decodeHeader(header) && equalBytes(blockHash(native.sha256, header), head.hash),
      )?.header;
      const header = bytes && decodeHeader(bytes);
      if (header) this.ring.add(blockEntry(header, toHex(head.hash), document));
    }
    const fresh = reports.flatMap(({ explanation: { self, height }, commits }) => {
      const from = this.#timed.get(self) ?? height;
      const to = Math.max(from, Math.min(height, head.height));
      this.#timed.set(self, to);
      return commits.filter((commit) => commit.height > from && commit.height <= to);
    });
    const [slowest] = fresh.sort((a, b) => b.ms - a.ms);
    if (slowest) this.ring.add({ type: 'commit', at, ...slowest });
  }
}

function unheardOf(name: string, answers: Answers): Finding {
  const { report = null, problem = 'no-address' } = answers.get(name) ?? {};
  const words = report
    ? `${name} reports epoch ${report.explanation.epoch}, unlike the others`
    : `${name} gives this console no signed report (${printable(problem)}), but its peers hear it`;
  return { code: 'report-missing', who: [name], words };
}

function remedyOf({ code, who: [name] }: Finding): string {
  if (code === 'fork') return 'stop the clients, and find the culprits with `synod audit`';
  if (code === 'accused') return `verify the evidence of ${name} with \`synod evidence\``;
  if (code === 'report-missing') return `check the address and the log of ${name}`;
  return `do not trust the page of ${name}; examine its host, and replace the member if it was tampered with`;
}
