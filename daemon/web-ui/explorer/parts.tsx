// The parts that all pages of the explorer share: links, the marks "proved" and "claim", the button that saves a proof,
// and views of bytes.
//
// Anybody may have written the bytes of a transaction. So hidden characters are shown as escapes, and deeply
// nested JSON is not indented. `Proved` verifies nothing itself: its caller must put only verified facts into it.

import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { decodeUtf8, escapeForDisplay, jsonForDisplay } from '../../../crypto/exact-text.ts';
import type { Trust } from '../../../protocol/base/modes.ts';
import type { RequestFailure } from '../console/source.ts';
import { explorerAddress } from '../format.ts';

/** A user may sign an expiry that is beyond the range of `Date`. */
export const formatDate = (time: number): string =>
  Number.isNaN(new Date(time).getTime())
    ? `${time} ms after 1970`
    : new Date(time).toLocaleString('en-GB', { timeZoneName: 'short' });

export function ExplorerLink({
  page,
  name,
  children,
}: {
  page: string;
  name: string | number;
  children?: ComponentChildren;
}) {
  return <a href={explorerAddress(page, name)}>{children ?? name}</a>;
}

interface SheetProps {
  readonly title: string;
  readonly children?: ComponentChildren;
}

/** Holds only facts that this browser has verified. */
export function Proved({ title, trust, children }: SheetProps & { readonly trust: Trust }) {
  const mark = trust === 'byzantine' ? '✓ Proved in this browser' : '✓ Proved, if no member lies';
  return <Marked {...{ title, mark, children }} kind="proved" />;
}

export const Claimed = (props: SheetProps) => <Marked {...props} mark="The node's claim" kind="claim" />;

function Marked({ title, mark, kind, children }: SheetProps & { readonly mark: string; readonly kind: string }) {
  return (
    <section class={`sheet ${kind}`} aria-label={title}>
      <div class="title">
        <h2>{title}</h2>
        <span class="stamp small">{mark}</span>
      </div>
      {children}
    </section>
  );
}

export function Facts({ of }: { of: Readonly<Record<string, ComponentChildren>> }) {
  const rows = Object.entries(of).filter(([, value]) => value !== undefined && value !== false);
  return (
    <dl class="facts">
      {rows.flatMap(([name, value]) => [<dt key={name}>{name}</dt>, <dd key={`${name}:`}>{value}</dd>])}
    </dl>
  );
}

/**
 * Returns the value as JSON, indented unless it is deeply nested. Each level indents every line below it, so hostile
 * JSON could swell a thousandfold.
 */
function formatJson(value: unknown): string {
  const text = jsonForDisplay(value);
  return text.length * text.split(/[[{]/).length > 1 << 22 ? text : jsonForDisplay(value, 2);
}

export const Hex = ({ of }: { of: Bytes }) => <span class="mono">{toHex(of)}</span>;
export const Json = ({ of }: { of: unknown }) => <pre class="mono">{formatJson(of)}</pre>;

export function SaveButton({
  name,
  label,
  makeFile,
}: {
  name: string;
  label: string;
  makeFile(): Promise<Bytes> | Bytes | string;
}) {
  const [failed, setFailed] = useState(false);
  const save = async () => {
    const href = URL.createObjectURL(new Blob([(await makeFile()) as BlobPart]));
    Object.assign(document.createElement('a'), { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  };

  return (
    <p class="save">
      <button
        type="button"
        class="edge"
        onClick={() =>
          save().then(
            () => setFailed(false),
            () => setFailed(true),
          )
        }
      >
        {label}
      </button>{' '}
      <span class="soft small" role="status">
        {failed ? 'The server has not sent all parts. Try again.' : 'for "synod verify"'}
      </span>
    </p>
  );
}

/** Returns indented JSON, unless the bytes could not be restored from it, as with a rounded number. */
function tryFormatAsJson(text: string): string | undefined {
  try {
    const value = JSON.parse(text);
    return typeof value === 'object' && JSON.stringify(value) === text ? formatJson(value) : undefined;
  } catch {
    return undefined;
  }
}

/** Returns the ways in which these bytes can be read, the best first. */
function displayFormatsOf(bytes: Bytes) {
  const text = decodeUtf8(bytes);
  const readings = { JSON: text && tryFormatAsJson(text), Text: text && escapeForDisplay(text), Hex: toHex(bytes) };
  return Object.entries(readings).filter(([, each]) => each !== undefined);
}

export function BytesView({ of }: { of: Bytes }) {
  const readings = displayFormatsOf(of);
  const [chosen, choose] = useState(0);
  return (
    <div>
      {readings.map(([name], index) => (
        <button key={name} type="button" class="small" aria-pressed={index === chosen} onClick={() => choose(index)}>
          {name}
        </button>
      ))}
      <pre class="mono">{readings[chosen]?.[1]}</pre>
    </div>
  );
}

const REFRESH_MS = 2_000;

/** Runs `load`, and runs it again while the last value is live, also after a failure. A new key starts afresh. */
export function useLoaded<Value extends { readonly isLive?: boolean }>(load: () => Promise<Value>) {
  const [result, setResult] = useState<{ value?: Value; error?: RequestFailure }>({});
  useEffect(() => {
    let isMounted = true;
    let isLive = false;
    const refresh = async () => {
      if (!isMounted) return;
      try {
        const value = await load();
        isLive = value.isLive === true;
        setResult({ value });
      } catch (error) {
        setResult({ error: error as RequestFailure });
      }
      if (isLive) setTimeout(refresh, REFRESH_MS);
    };

    void refresh();
    return () => {
      isMounted = false;
    };
  }, []);
  return result;
}
