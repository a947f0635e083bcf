// The pages of the explorer: the latest blocks, a block, a transaction, an outcome, a key of the state, a list of keys,
// an epoch, and evidence. Each is a function that fetches and verifies, and then returns what
// to show. index.tsx chooses one by the address, and shows any error that it throws.
//
// A fact from chain.ts or the ledger client goes into `Proved`. Anything that only the node says is marked as its
// claim. The node may point to where a transaction is, but the page then checks that the proved block holds that very
// hash.

import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import * as z from 'zod';
import type { ProvenOutcome } from '../../../client/ledger/outcome-log.ts';
import { bodyBytesOf, readSigned } from '../../../client/ledger/user-transaction.ts';
import { isPosition, isPositionInBlock, parsePosition, positionFormatter } from '../../../client/position.ts';
import { describeUnusedId } from '../../../client/proofs/describe-outcome.ts';
import { encodeEpochsFile } from '../../../client/proofs/epochs-file.ts';
import { describeOffence } from '../../../client/proofs/offences.ts';
import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { bytesForDisplay, escapeForDisplay, jsonForDisplay } from '../../../crypto/exact-text.ts';
import { native } from '../../../crypto/native.ts';
import { isWellFormed } from '../../../crypto/utf8.ts';
import { quorumsOf } from '../../../protocol/base/modes.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { decodeControl, decodeEpochProof } from '../../../protocol/verify/verify.ts';
import { describeChange } from '../../inspect/change.ts';
import { capitalize, joinNames, parseHash, pluralize, toSentence } from '../format.ts';
import { type ExploredChain, fetchExtent, fetchJson, NotProved, notFoundError, type ProvedBlock } from './chain.ts';
import { type Execution, fetchFate, fetchOutcomeByNumber, tryFetchExecution } from './outcomes.ts';
import {
  BytesView,
  Claimed,
  ExplorerLink,
  Facts,
  formatDate,
  Hex,
  Json,
  Proved,
  SaveButton,
  useLoaded,
} from './parts.tsx';
import { evidenceSchema, type HashPlace, hashOf, locateHash, normalizeHex, parseNumber } from './search.ts';

const FOREIGN_POSITION = 'the position is of another chain, or a recovery has dropped its block';

export interface ExplorerPage {
  readonly title: string;
  readonly body: ComponentChildren;
  /** True if the page changes with the chain, and so is loaded again and again. */
  readonly isLive?: boolean;
}

const BLOCKS = 12;
const ROWS = 100;
const PREVIEW_BYTES = 200;
const resultsSchema = z.object({
  results: z.array(z.union([z.literal('applied'), z.object({ refused: z.string() }), z.null()])),
});

/** Returns the node's words for each transaction of a block. None if it runs no application, or has dropped them. */
async function fetchClaimedResults(height: number): Promise<string[]> {
  const { results = [] } = await fetchJson(`v1/results/${height}`, resultsSchema).catch(() => ({ results: [] }));
  return results.map((each) => {
    if (each === null) return 'not for the application';
    return each === 'applied' ? each : `refused: ${escapeForDisplay(each.refused)}`;
  });
}

async function blocksPage(chain: ExploredChain, below: string): Promise<ExplorerPage> {
  const { epochs, genesis } = chain;
  const headers = await chain.fetchVerifiedHeaders(BLOCKS, below === '' ? undefined : parseNumber(below, 'a height'));
  const { evidence } = await fetchJson('v1/evidence', evidenceSchema);
  const lowest = headers.at(-1)?.height ?? 1;

  const body = (
    <>
      <Proved title="Blocks" trust={epochs.trustUpTo(epochs.last.epoch)}>
        {headers.length === 0 && <p>The node shows no block.</p>}
        <ul class="rows">
          {headers.map(({ height, time, transactionCount }) => (
            <li key={height}>
              <ExplorerLink page="block" name={height}>
                Block {height}
              </ExplorerLink>
              <span>{pluralize(transactionCount, 'transaction')}</span>
              <span class="soft">{formatDate(time)}</span>
            </li>
          ))}
        </ul>
        <p class="soft small">
          {lowest > 1 && (
            <>
              <ExplorerLink page="blocks" name={lowest}>
                Earlier blocks
              </ExplorerLink>
              .{' '}
            </>
          )}
          Nothing proves that there is no later block or epoch. The latest epoch here is{' '}
          <ExplorerLink page="epoch" name={epochs.last.epoch} />.
        </p>
      </Proved>
      {evidence.length > 0 && (
        <Claimed title="Evidence">
          <ul class="rows">
            {evidence.map(({ id, culprit }) => (
              <li key={id}>
                <ExplorerLink page="evidence" name={id}>
                  Check an accusation of {escapeForDisplay(culprit.name)}
                </ExplorerLink>
              </li>
            ))}
          </ul>
        </Claimed>
      )}
    </>
  );
  return { title: `The chain "${genesis.name}"`, body, isLive: below === '' };
}

/** Links to the next block as soon as the node has one. */
function NextLink({ height }: { height: number }) {
  const { value } = useLoaded(async () => ({ isLive: (await fetchExtent()).head <= height }));
  if (value === undefined) return null;
  if (value.isLive) return <span class="soft">The node has no later block</span>;
  return (
    <ExplorerLink page="block" name={height + 1}>
      Next
    </ExplorerLink>
  );
}

/** The name is a height or a hash. */
async function blockPage(chain: ExploredChain, name: string): Promise<ExplorerPage> {
  if (parseHash(name) !== undefined) return hashPage(chain, name);
  return renderBlock(chain, await chain.fetchVerifiedBlock(parseNumber(name, 'a height')));
}

async function renderBlock(chain: ExploredChain, found: ProvedBlock): Promise<ExplorerPage> {
  const { header, hash, document, form } = found;
  const nameOf = (id: number) => document.members[id]?.name ?? `member ${id}`;
  const trust = chain.epochs.trustUpTo(header.epoch);

  const facts = {
    Time: formatDate(header.time),
    Hash: <Hex of={hash} />,
    'Proposed by': nameOf(header.proposer),
    'Signed by': joinNames(form.certificate.signatures.map(({ replica }) => nameOf(replica))),
    Epoch: <ExplorerLink page="epoch" name={header.epoch} />,
    Neighbours: (
      <>
        {header.height > 1 && (
          <>
            <ExplorerLink page="block" name={header.height - 1}>
              Previous
            </ExplorerLink>{' '}
            ·{' '}
          </>
        )}
        <NextLink height={header.height} />
      </>
    ),
  };

  const [results, executed] = await Promise.all([fetchClaimedResults(header.height), tryFetchExecution(chain, found)]);
  const body = (
    <>
      <Proved title="Block" trust={trust}>
        <Facts of={facts} />
        <SaveButton
          name={`block-${header.height}.chain`}
          label="Save the proof"
          makeFile={() => chain.buildChainFile(found)}
        />
      </Proved>
      {executed !== null && executed.steps.length > 0 && (
        <Proved title="Hook and timers" trust={executed.steps[0]!.provedAt.trust}>
          <ul class="rows">
            {executed.steps.map((step) => (
              <li key={step.number}>
                <ExplorerLink page="outcome" name={step.number}>
                  Outcome {step.number}
                </ExplorerLink>
                <span class="line">{describeHookOrTimer(step)}</span>
                <span class="small">{describeOutcomeStatus(step)}</span>
              </li>
            ))}
          </ul>
          {executed.places === null && <p class="soft small">The node does not prove that this list is complete.</p>}
        </Proved>
      )}
      <Proved title={pluralize(header.transactionCount, 'transaction')} trust={trust}>
        <Transactions block={found} claims={results} places={executed?.places} />
      </Proved>
    </>
  );
  return { title: `Block ${header.height}`, body };
}

const describeOutcomeStatus = ({ refused }: ProvenOutcome) =>
  refused === undefined ? 'applied' : `refused: ${escapeForDisplay(refused)}`;
const describeHookOrTimer = ({ timer }: ProvenOutcome) =>
  timer === undefined ? "The block's hook" : `The timer ${jsonForDisplay(timer)}`;

interface TransactionsProps {
  readonly block: ProvedBlock;
  readonly claims: string[];
  readonly places: Execution['places'] | undefined;
}

/** Leaves out the start of a transaction only if that start is a valid signature with its envelope. */
function Preview({ bytes, chainId }: { bytes: Bytes; chainId: Bytes }) {
  const signed = useMemo(() => readSigned(bytes, chainId), [bytes]);
  return (
    <span class="mono line">
      {'signer' in signed && <span class="signer soft small">{signed.signer.slice(0, 8)}… signs </span>}
      {bytesForDisplay('signer' in signed ? bodyBytesOf(bytes) : bytes, PREVIEW_BYTES)}
    </span>
  );
}

function Transactions({ block: { header, transactions }, claims, places }: TransactionsProps) {
  const [shown, setShown] = useState(ROWS);
  return (
    <>
      <ul class="rows">
        {transactions.slice(0, shown).map(({ bytes }, index) => (
          <li key={String(index)}>
            <ExplorerLink page="transaction" name={`${header.height}/${index}`}>
              Number {index}
            </ExplorerLink>
            <Preview bytes={bytes} chainId={header.chainId} />
            {places && (
              <span class="small">
                {places.has(index) ? describeOutcomeStatus(places.get(index)!) : 'no outcome here'}
              </span>
            )}
            {claims[index] && !places?.has(index) && (
              <span class="claim stamp small">the node claims: {claims[index]}</span>
            )}
          </li>
        ))}
      </ul>
      {shown < transactions.length && (
        <button type="button" class="edge" onClick={() => setShown(shown + 10 * ROWS)}>
          Show more
        </button>
      )}
    </>
  );
}

/** The name is a position, `HEIGHT/INDEX`, or a hash. */
async function transactionPage(chain: ExploredChain, name: string): Promise<ExplorerPage> {
  const [, height, index] = /^\s*(\d+)\/(\d+)\s*$/.exec(name) ?? [];
  if (index !== undefined)
    return renderTransaction(chain, await chain.fetchVerifiedBlock(Number(height)), Number(index));
  if (!isPosition(normalizeHex(name))) return hashPage(chain, name);

  const position = parsePosition(normalizeHex(name), chain.epochs);
  if (typeof position === 'string') throw notFoundError(FOREIGN_POSITION);
  const found = await chain.fetchVerifiedBlock(position.height);
  if (!isPositionInBlock(position, found)) throw notFoundError(FOREIGN_POSITION);
  return position.count === 0 ? renderBlock(chain, found) : renderTransaction(chain, found, position.count - 1);
}

/** Shows the block, bundle or transaction with a hash. The name is HASH, or HASH/HEIGHT to search below that height. */
async function hashPage(chain: ExploredChain, name: string): Promise<ExplorerPage> {
  const [text = '', below] = name.split('/');
  const hash = parseHash(text);
  if (hash === undefined)
    throw notFoundError(`"${name}" is not a position, HEIGHT/INDEX, or a hash of 64 hexadecimal digits`);

  const place = await locateHash(hash, below === undefined ? undefined : parseNumber(below, 'a height'));
  if (place.is === 'not-found') return renderMiss(chain, hash, place);
  if (place.is === 'undecided') {
    const body = <Claimed title="Transaction">{toSentence(escapeForDisplay(place.words))}</Claimed>;
    return { title: 'Not decided', body, isLive: place.isWaiting };
  }

  const found = await chain.fetchVerifiedBlock(place.height);
  if (toHex(found.hash) === hash) return renderBlock(chain, found);

  // A bundle's digest leads to its first transaction.
  const at = found.transactions.findIndex(({ bytes, bundle }) => [hashOf(bytes), toHex(bundle.digest)].includes(hash));
  if (at < 0) throw new NotProved('another-transaction');
  return renderTransaction(chain, found, at);
}

/** Says which blocks one round of a search has read in vain, and which blocks remain. */
async function renderMiss(chain: ExploredChain, hash: string, miss: Extract<HashPlace, { is: 'not-found' }>) {
  const { from, to, lacking, lowest } = miss;
  const body = (
    <Claimed title="Search">
      <p class="mono">{hash}</p>
      <p>
        {from > to
          ? 'The node has no block to search.'
          : `No block, bundle or transaction has this hash in the blocks ${from} to ${to}.`}
        {lacking > 0 && ` But the node lacks ${lacking} of these blocks, so ask another node too.`}
        {from <= lowest && lowest > 1 && ` The node keeps no block below ${lowest}. Ask a node with more history.`}
      </p>
      {from > lowest && (
        <p>
          <ExplorerLink page="transaction" name={`${hash}/${from}`}>
            Search on, below block {from}
          </ExplorerLink>
        </p>
      )}
      {(await chain.hasApplication()) && (
        <p>
          <ExplorerLink page="key" name={hash}>
            Look it up as a key of the state
          </ExplorerLink>
        </p>
      )}
    </Claimed>
  );
  return { title: from > to ? 'Not found' : `Not found in the blocks ${from} to ${to}`, body };
}

async function renderTransaction(chain: ExploredChain, found: ProvedBlock, at: number): Promise<ExplorerPage> {
  const { header, transactions } = found;
  if (transactions[at] === undefined) throw notFoundError(`block ${header.height} has no transaction ${at}`);
  const { bytes, bundle } = transactions[at];

  const signed = readSigned(bytes, chain.genesis.chainId);
  const facts = {
    Position: <span class="mono">{positionFormatter(found)(at + 1)}</span>,
    Place: (
      <>
        number {at} in{' '}
        <ExplorerLink page="block" name={header.height}>
          block {header.height}
        </ExplorerLink>
        , {formatDate(header.time)}
      </>
    ),
    'SHA-256': <span class="mono">{hashOf(bytes)}</span>,
    Bundle: <Hex of={bundle.digest} />,
    'Submitted by': <Hex of={bundle.client} />,
    'Signed by': 'signer' in signed && <span class="mono">{signed.signer}</span>,
    Id: 'signer' in signed && escapeForDisplay(signed.id),
    Expires: 'signer' in signed && formatDate(signed.expires),
    'Signed body': 'signer' in signed && <BytesView of={bodyBytesOf(bytes)} />,
    [pluralize(bytes.length, 'byte')]: <BytesView of={bytes} />,
  };

  // A proved outcome leads, because the application may have refused the transaction. A mere claim comes last.
  const fate = (await chain.hasApplication()) ? await renderFate(chain, found, at) : null;
  const body = (
    <>
      {fate?.type !== Claimed && fate}
      <Proved title="Order" trust={chain.epochs.trustUpTo(header.epoch)}>
        <Facts of={facts} />
        <SaveButton
          name={`${header.height}-${at}.receipt`}
          label="Save the receipt"
          makeFile={() => chain.buildReceipt(found, at)}
        />
      </Proved>
      {fate?.type === Claimed && fate}
    </>
  );
  return { title: `Transaction ${hashOf(bytes).slice(0, 8)}`, body };
}

const NEVER = {
  conflict: 'This signer has used its id for another body.',
  never: 'It has expired.',
};

/** Shows the fate of a transaction's bytes, and whether it is the copy at this index that had the effect. */
async function renderFate(chain: ExploredChain, block: ProvedBlock, index: number) {
  const { header, transactions } = block;
  const { bytes } = transactions[index]!;
  const fate = await fetchFate(chain, bytes, header.height);
  const renderSaveButton = (proof: string) => (
    <SaveButton name={`${hashOf(bytes).slice(0, 8)}.fate`} label="Save the proof" makeFile={() => proof} />
  );

  if (fate === null || !('proof' in fate)) {
    const claim = (await fetchClaimedResults(header.height))[index];
    return (
      <Claimed title="Outcome">
        <p class="value">{claim ? capitalize(claim) : 'Unknown'}</p>
        <p class="soft">
          {fate?.status === 'pruned'
            ? 'The node says that it has pruned the outcome or the id. Ask a node with more history.'
            : 'No outcome is proved. The same bytes may have had an effect in another place, or may have one later.'}
          {fate?.status === 'unknown' && ` The transaction expires at ${formatDate(fate.until)}.`}
        </p>
      </Claimed>
    );
  }

  if (fate.status === 'never' || fate.status === 'conflict')
    return (
      <Proved title="Outcome" trust={fate.provedAt.trust}>
        <p class="value">Never applied</p>
        <p>{NEVER[fate.status]} It has had no effect, and never will.</p>
        {fate.status === 'never' && <p>{capitalize(describeUnusedId(fate.unusedSince))}.</p>}
        {renderSaveButton(fate.proof)}
      </Proved>
    );

  const isThisBlock = fate.height === header.height;
  const isAlone =
    fate.transaction === hashOf(bytes) && transactions.filter((each) => equalBytes(each.bytes, bytes)).length === 1;
  const places = isThisBlock && !isAlone ? (await tryFetchExecution(chain, block))?.places : null;
  if (isThisBlock && (isAlone || places?.has(index)))
    return <Outcome of={fate}>{renderSaveButton(fate.proof)}</Outcome>;

  const original = [...(places ?? [])].find(([, { number }]) => number === fate.number)?.[0];
  return (
    <Proved title="Outcome" trust={fate.provedAt.trust}>
      <p class="value">{isThisBlock && !places ? 'One of several copies' : 'A copy, which had no effect'}</p>
      <p>
        This transaction was executed only once, in{' '}
        <ExplorerLink page="block" name={fate.height}>
          block {fate.height}
        </ExplorerLink>
        {original !== undefined && ` as number ${original}`}.{' '}
        <ExplorerLink page="outcome" name={fate.number}>
          See that outcome
        </ExplorerLink>
        .
      </p>
    </Proved>
  );
}

function Outcome({ of, children }: { of: ProvenOutcome; children: ComponentChildren }) {
  const { height, transaction, value, events, provedAt } = of;
  const facts = {
    Of: transaction === undefined ? describeHookOrTimer(of) : <span class="mono">{transaction}</span>,
    Executed: (
      <>
        in{' '}
        <ExplorerLink page="block" name={height}>
          block {height}
        </ExplorerLink>
        , {formatDate(of.time)}
      </>
    ),
    Value: value !== undefined && <Json of={value} />,
    Events: events !== undefined && <Json of={events} />,
  };

  return (
    <Proved title="Outcome" trust={provedAt.trust}>
      <p class="value">{capitalize(describeOutcomeStatus(of))}</p>
      <Facts of={facts} />
      {children}
    </Proved>
  );
}

/** The name is a number in the log of outcomes. The outcome may be that of a transaction, a timer or the hook. */
async function outcomePage(chain: ExploredChain, name: string): Promise<ExplorerPage> {
  if (parseHash(name) !== undefined) return hashPage(chain, name);
  const { found, proof } = await fetchOutcomeByNumber(chain, parseNumber(name, 'the number of an outcome'));
  const body = (
    <Outcome of={found}>
      <SaveButton name={`${found.number}.outcomes`} label="Save the proof" makeFile={() => proof} />
    </Outcome>
  );
  return { title: `Outcome ${found.number}`, body };
}

/** The name is PREFIX, or for a later page the JSON `[prefix, after]`. */
const listPage =
  (isLater: boolean) =>
  async ({ ledger }: ExploredChain, name: string): Promise<ExplorerPage> => {
    const [prefix, after]: [string, string?] = isLater ? JSON.parse(name) : [name];
    const { entries, next, trust, proof, ...state } = await ledger.list({ prefix, after });
    const facts = {
      Prefix: <span class="mono">{jsonForDisplay(prefix)}</span>,
      After: after !== undefined && <span class="mono">{jsonForDisplay(after)}</span>,
      'As of': <AsOf {...state} />,
    };

    const body = (
      <Proved title={pluralize(entries.length, 'key')} trust={trust}>
        <Facts of={facts} />
        <ul class="rows entries">
          {entries.map(([key, value]) => (
            <li key={key}>
              <span class="mono">
                {isWellFormed(key) ? (
                  <ExplorerLink page="key" name={key}>
                    {escapeForDisplay(key)}
                  </ExplorerLink>
                ) : (
                  escapeForDisplay(key)
                )}
              </span>
              <span class="mono line">{jsonForDisplay(value)}</span>
            </li>
          ))}
        </ul>
        <p>
          {next === null ? 'No key is missing here, and no more follow.' : 'No key is missing here, and more follow. '}
          {next !== null && (
            <ExplorerLink page="list-after" name={JSON.stringify([prefix, next])}>
              Next page
            </ExplorerLink>
          )}
        </p>
        <SaveButton name="list.proof" label="Save the proof" makeFile={() => proof} />
      </Proved>
    );
    return { title: 'A list of keys', body };
  };

function AsOf({ height, time }: { height: number; time: number }) {
  if (height === 0) return <>the first state</>;
  return (
    <>
      <ExplorerLink page="block" name={height}>
        block {height}
      </ExplorerLink>
      , {formatDate(time)}
    </>
  );
}

async function keyPage({ ledger }: ExploredChain, name: string): Promise<ExplorerPage> {
  const { value, trust, proof, ...state } = await ledger.value(name);
  const facts = {
    Key: <span class="mono">{escapeForDisplay(name)}</span>,
    Value:
      value === undefined ? 'The key is absent.' : <BytesView of={new TextEncoder().encode(JSON.stringify(value))} />,
    'As of': <AsOf {...state} />,
  };

  const body = (
    <Proved title="State" trust={trust}>
      <Facts of={facts} />
      <SaveButton name="value.proof" label="Save the proof" makeFile={() => proof} />
    </Proved>
  );
  return { title: 'A key of the state', body };
}

async function epochPage({ epochs, genesis }: ExploredChain, name: string): Promise<ExplorerPage> {
  const document = epochs.at(asEpoch(parseNumber(name, 'an epoch')));
  if (document === undefined) throw notFoundError(`the node proves no epoch above ${epochs.last.epoch}`);

  const { epoch, members, start, app, parameters, protocol } = document;
  const proof = epoch > 0 && decodeEpochProof(native.sha256, epochs.proofs[epoch - 1]!);
  const control = proof && 'control' in proof && decodeControl(native.sha256, proof.control);
  const facts = {
    Begins:
      epoch === 0 ? (
        'with the genesis document'
      ) : (
        <>
          after{' '}
          <ExplorerLink page="block" name={start.height}>
            block {start.height}
          </ExplorerLink>
          , which ends{' '}
          <ExplorerLink page="epoch" name={epoch - 1}>
            epoch {epoch - 1}
          </ExplorerLink>
        </>
      ),
    Change: control && 'body' in control && escapeForDisplay(control.body.changes.map(describeChange).join('; ')),
    'Followed by': epoch < epochs.last.epoch && (
      <ExplorerLink page="epoch" name={epoch + 1}>
        epoch {epoch + 1}
      </ExplorerLink>
    ),
    Protocol: `${protocol}, with a quorum of ${quorumsOf(document).quorum} of ${members.length}`,
    Members: members.map((member) => (
      <p key={member.name}>
        <b>{member.name}</b> <Hex of={member.publicKey} />
      </p>
    )),
    Application: app && <Json of={app} />,
    Parameters: <Json of={parameters} />,
  };

  const body = (
    <Proved title="Epoch" trust={epochs.trustUpTo(asEpoch(Math.max(0, epoch - 1)))}>
      <Facts of={facts} />
      <SaveButton
        name={`${epoch}.epochs`}
        label="Save the proofs"
        makeFile={() => encodeEpochsFile(genesis.chainId, epochs.proofs.slice(0, epoch))}
      />
    </Proved>
  );
  return { title: `Epoch ${epoch}`, body };
}

async function evidencePage(chain: ExploredChain, id: string): Promise<ExplorerPage> {
  const { file, pieces } = await chain.fetchVerifiedEvidence(normalizeHex(id));
  const body = (
    <Proved title="Evidence" trust={chain.epochs.trustUpTo(chain.epochs.last.epoch)}>
      {pieces.length === 0 && <p>The signatures in this file accuse nobody.</p>}
      {pieces.map(({ bytes, proven: { culprit, conflict } }) => (
        <div key={hashOf(bytes)}>
          <p class="alarm">
            {culprit.name} {describeOffence(conflict)}.
          </p>
          <Facts
            of={{
              'Signed by': <Hex of={culprit.publicKey} />,
              Epoch: <ExplorerLink page="epoch" name={conflict.epoch} />,
            }}
          />
        </div>
      ))}
      <SaveButton name="evidence.witness" label="Save the proof" makeFile={() => file} />
    </Proved>
  );
  return { title: 'Evidence', body };
}

export const pages = new Map(
  Object.entries({
    blocks: blocksPage,
    block: blockPage,
    transaction: transactionPage,
    outcome: outcomePage,
    key: keyPage,
    epoch: epochPage,
    evidence: evidencePage,
    list: listPage(false),
    'list-after': listPage(true),
  }),
);
