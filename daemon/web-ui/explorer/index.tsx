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
//   a question    The page needs a token, or the hash of a recovery.
// If the visitor changes what is trusted, the explorer forgets the chain that it had verified.
//
// Example: for `#explorer/block/7`, the explorer verifies the epoch proofs, then the certificate that covers block 7,
// then the block's body against its header. If the server has changed one transaction, the page says "Not proved".
//
// chain.ts and outcomes.ts fetch and verify, pages.tsx has one function for each kind of page, and parts.tsx has their
// shared parts.

import { escapeForDisplay } from '../../../crypto/exact-text.ts';
import './explorer.css';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { toHex } from '../../../crypto/bytes.ts';
import { TokenForm } from '../console/cards.tsx';
import { FileDrop } from '../console/receipt.tsx';
import { setToken, TOKEN_CODES } from '../console/source.ts';
import { toSentence } from '../format.ts';
import { ExploredChain, NotProved, type Trusted } from './chain.ts';
import { pages, resolveSearch } from './pages.tsx';
import { useLoaded } from './parts.tsx';

/** These outlive a visit to the console. */
let trusted: Trusted & { readonly file?: File } = { recoveries: [] };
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
    const address = await resolveSearch(text, openedChain).catch(() => resolveSearch(`transaction ${text.trim()}`));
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
            Search for a block's height, a transaction's position or SHA-256, a key of the state, "list PREFIX" or
            "epoch 2"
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
  if (page === undefined) throw new Error('the explorer has no such page');

  const own = trusted;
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

const FALSE_ANSWER_CODES = ['value-unproven', 'list-unproven', 'outcome-unproven', 'epoch-fork'];

function failureTitle(wantsToken: boolean, isFalse: boolean): string {
  if (wantsToken) return 'This node needs a token';
  return isFalse ? 'Not proved' : 'No answer';
}

function Visit({ isFirst, updateTrust }: { isFirst: boolean; updateTrust(more: Partial<typeof trusted>): void }) {
  const { value, error } = useLoaded(loadCurrentPage);
  const code = error?.code ?? '';
  const wantsToken = TOKEN_CODES.some((each) => code === each || error?.message.includes(`${each}:`));
  const isFalse =
    code !== 'recovery-unknown' &&
    (error instanceof NotProved || FALSE_ANSWER_CODES.includes(code) || Object(error).details?.need > 0);
  const failure = failureTitle(wantsToken, isFalse);
  const title = value?.title ?? (error ? failure : 'Checking…');

  const heading = useRef<HTMLHeadingElement>(null);
  // The focus moves before the page is painted. Later, it would leave a search that the visitor has begun to type.
  useLayoutEffect(() => {
    document.title = `${title} · synod explorer`;
    if (!isFirst && (value ?? error)) heading.current?.focus();
  }, [title]);

  const signIn = (token: string) => {
    setToken(token);
    updateTrust({});
  };

  return (
    <div class="network">
      <h1 ref={heading} tabIndex={-1} class={isFalse ? 'alarm' : ''}>
        {title}
      </h1>
      {value?.body}
      {isFalse && <p class="more">The server's answer fails the check [{code}]. It is false, or of another chain.</p>}
      {error && !isFalse && <p class="more">{toSentence(escapeForDisplay(error.message))}</p>}
      {wantsToken && <TokenForm onToken={signIn} />}
      {code === 'recovery-unknown' && (
        <label>
          Operators have recovered this network. Give the hash of the recovery, as they have told it to you:
          <input
            class="digest mono"
            onInput={({ currentTarget: { value: hash } }) =>
              /^[0-9a-f]{64}$/.test(hash) && updateTrust({ recoveries: [...provedRecoveries(), hash] })
            }
          />
        </label>
      )}
      {(value ?? error) && <TrustBasis updateTrust={updateTrust} />}
    </div>
  );
}

function TrustBasis({ updateTrust }: { updateTrust(more: Partial<typeof trusted>): void }) {
  const trustGenesisFile = async (file: File) =>
    updateTrust({ file, document: new Uint8Array(await file.arrayBuffer()) });
  return (
    <section class="drops basis" aria-label="What the proofs rest on">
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
