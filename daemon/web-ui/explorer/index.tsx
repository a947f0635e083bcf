// The explorer: a search field, the page at the present address, and a note on what the proofs rest on. This is the
// main file of explorer/.
//
// An ordinary block explorer shows whatever its server says, but here the server may be a faulty member. So the browser
// verifies what it shows, from a genesis document on. The visitor may supply that document, and must supply the hash of
// any recovery. The page's code comes from the server too, and the note says so.
//
// A visit to an address ends in one of these states:
//   a page        Each part is marked as proved, or as the node's claim.
//   "Not proved"  The server's answer failed a check. No honest server of this chain gives such an answer.
//   "No answer"   The server failed, or lacks the data. That proves nothing about the server.
//   "Not found"   The visitor's text names nothing that the node has.
//   "Check your genesis document"  The visitor's file is not the genesis document of the server's chain.
//   a question    The page needs a token, or the hash of a recovery.
// If the visitor changes what is trusted, the explorer forgets the chain that it had verified.
//
// Example: for `#explorer/block/7`, the explorer verifies the epoch proofs, then the certificate that covers block 7,
// then the block's body against its header. If the server has changed one transaction, the page says "Not proved".
//
// chain.ts and outcomes.ts fetch and verify, and search.ts finds what the visitor has typed. pages.tsx has one function
// for each kind of page, and parts.tsx has their shared parts.

import { escapeForDisplay } from '../../../crypto/exact-text.ts';
import './explorer.css';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { ClientError } from '../../../client/errors.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { RECEIPT_CHARS_MAX } from '../../../protocol/verify/proof-size.ts';
import { TokenForm } from '../console/cards.tsx';
import { FileDrop, fileDropHandlers } from '../console/receipt.tsx';
import { isTokenRefusal, NO_ANSWER, type RequestFailure, setToken } from '../console/source.ts';
import { parseHash, toSentence } from '../format.ts';
import { checkOwnGenesis, ExploredChain, NotProved, notFoundError, type Trusted, WrongGenesis } from './chain.ts';
import { pages } from './pages.tsx';
import { useLoaded } from './parts.tsx';
import { resolveSearch } from './search.ts';

/** These outlive a visit to the console. */
let trusted: Trusted & { readonly file?: File | undefined } = { recoveries: [] };
let openedChain: ExploredChain | undefined;

export function Explorer() {
  const [visit, setVisit] = useState(0);
  const reload = () => setVisit((last) => last + 1);
  useLayoutEffect(() => {
    addEventListener('hashchange', reload);
    return () => removeEventListener('hashchange', reload);
  }, []);

  const updateTrust = (more: Partial<typeof trusted>) => {
    [trusted, openedChain] = [{ ...trusted, ...more }, undefined];
    reload();
  };
  const search = async (form: HTMLFormElement) => {
    const text = String(new FormData(form).get('text'));
    const address = await resolveSearch(text, openedChain);
    if (location.hash === address) reload();
    else location.hash = address;
  };

  return (
    <div class="console explorer">
      <search>
        <form
          onSubmit={(event) => {
            event.preventDefault();
            void search(event.currentTarget);
          }}
        >
          <label class="soft small">
            Search for a height, a position, the hash of a block, bundle or transaction, a key of the state, "list
            PREFIX" or "epoch 2"
            <input name="text" class="digest mono" autocomplete="off" spellcheck={false} required />
          </label>
          <button type="submit" class="solid">
            Search
          </button>
        </form>
      </search>
      <Visit key={visit} isFirst={visit === 0} updateTrust={updateTrust} />
    </div>
  );
}

async function loadCurrentPage() {
  const [, kind, name = ''] = /^#explorer\/([^/]*)\/?(.*)$/.exec(location.hash) ?? [];
  const page = pages.get(kind || 'blocks');
  if (page === undefined) throw notFoundError('the explorer has no such page');

  const own = trusted;
  if (openedChain === undefined && own.document !== undefined) await checkOwnGenesis(own.document);
  const chain = openedChain ?? (await ExploredChain.open(own));
  // The visitor may have given another genesis document meanwhile.
  if (own === trusted) openedChain = chain;
  await chain.learnEpochs();
  return page(chain, decodeURIComponent(name));
}

/** Returns the visitor's hashes without the mistyped ones, which no chain would ever show. */
function provedRecoveries(): string[] {
  const missing = openedChain?.epochs.missingRecoveries.map(toHex) ?? [];
  return trusted.recoveries.filter((hash) => !missing.includes(hash));
}

const NOT_PROVED = 'Not proved';
const FALSE_ANSWER_CODES = ['value-unproven', 'list-unproven', 'outcome-unproven', 'epoch-fork'];

/** Returns the title and the words for a failure. Only "Not proved" blames the server. */
function describeFailure(error: RequestFailure): { title: string; words: string } {
  const { code = '', message } = error;
  if (isTokenRefusal(error))
    return { title: 'This node needs a token', words: 'ask its operator for a token with the role "read"' };
  if (error instanceof WrongGenesis) return { title: 'Check your genesis document', words: message };
  if (code === 'recovery-unknown')
    return { title: 'This chain was recovered', words: 'the page needs the hash of each recovery' };
  if (code === 'rules-unknown')
    return { title: 'No answer', words: 'the chain has rules that this page does not know. Open a later version' };
  if (error instanceof NotProved || FALSE_ANSWER_CODES.includes(code) || Object(error).details?.need > 0)
    return {
      title: NOT_PROVED,
      words: `the server's answer fails the check [${code}]. It is false, or of another chain`,
    };

  if (code === 'app-absent')
    return {
      title: 'Not found',
      words: 'this node runs no application, so it has no keys or outcomes. Search for a height, a position or a hash',
    };
  if (error instanceof URIError || error instanceof SyntaxError)
    return { title: 'Not found', words: 'the address of this page is damaged. Use the search' };
  if (/-not-found$|^path-invalid$/.test(code)) return { title: 'Not found', words: message };
  if (code === 'node-unreachable') return { title: 'No answer', words: NO_ANSWER };
  return { title: 'No answer', words: error instanceof ClientError ? message.replace(`${code}: `, '') : message };
}

function Visit({ isFirst, updateTrust }: { isFirst: boolean; updateTrust(more: Partial<typeof trusted>): void }) {
  const { value, error } = useLoaded(loadCurrentPage);
  const failure = error && describeFailure(error);
  const title = (value ?? failure)?.title ?? 'Checking…';
  const hasLoaded = (value ?? error) !== undefined;

  const heading = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => {
    document.title = `${title} · synod explorer`;
  }, [title]);
  // The focus moves once, before the page is painted. Later, it would leave a search that the visitor has begun to type.
  useLayoutEffect(() => {
    if (!isFirst && hasLoaded) heading.current?.focus();
  }, [hasLoaded]);

  const signIn = (token: string) => {
    setToken(token);
    updateTrust({});
  };

  return (
    <div class="network">
      <h1 ref={heading} tabIndex={-1} class={title === NOT_PROVED ? 'alarm' : ''}>
        {title}
      </h1>
      {value?.body}
      {failure && <p class="more">{toSentence(escapeForDisplay(failure.words))}</p>}
      {error && isTokenRefusal(error) && <TokenForm refusal={error} onToken={signIn} />}
      {error?.code === 'recovery-unknown' && (
        <label>
          Operators have recovered this network. Give the hash of the recovery, as they have told it to you:
          <input
            class="digest mono"
            onInput={({ currentTarget }) => {
              const hash = parseHash(currentTarget.value);
              if (hash !== undefined) updateTrust({ recoveries: [...provedRecoveries(), hash] });
            }}
          />
          {provedRecoveries().length < trusted.recoveries.length && (
            <span class="alarm">The server shows no recovery with the hash that you gave. Check that hash.</span>
          )}
        </label>
      )}
      {hasLoaded && <TrustBasis updateTrust={updateTrust} />}
    </div>
  );
}

function TrustBasis({ updateTrust }: { updateTrust(more: Partial<typeof trusted>): void }) {
  // The start of a huge file is enough to show that it is not a genesis document.
  const trustGenesisFile = async (file: File | undefined) =>
    updateTrust({ file, document: file && new Uint8Array(await file.slice(0, RECEIPT_CHARS_MAX).arrayBuffer()) });
  return (
    <section class="drops basis" aria-label="What the proofs rest on" {...fileDropHandlers(trustGenesisFile)}>
      <p class="soft small">
        Every proof starts from {trusted.file ? 'your genesis document' : "the genesis document of this page's server"}
        {openedChain && (
          <>
            , with the chain id <span class="mono">{toHex(openedChain.genesis.chainId)}</span>
          </>
        )}
        .{trusted.recoveries.length > 0 && ' It also rests on the recovery that you have accepted.'} The code of this
        page comes from that server too. To trust no node at all, run "synod console" yourself, or check a saved proof.
      </p>
      <FileDrop
        title="Your genesis document"
        hint="Drop or choose it. It stays in this browser."
        file={trusted.file}
        onFile={trustGenesisFile}
      />
    </section>
  );
}
