// The console's card that takes a proof, and optionally the visitor's own genesis document, and shows the result of
// verifier.ts. No file leaves the browser.
//
// The verifier loads on first use, which keeps it out of the page's first download. If the visitor chooses another file
// during a check, the earlier result is dropped, so a result is never shown beside the wrong file.

import './receipt.css';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Card } from './cards.tsx';
import type { VerifierResult } from './verifier.ts';

/** The chosen files, and their result once the check has ended. */
interface ProofCheck {
  readonly proof?: File | undefined;
  readonly genesis?: File | undefined;
  readonly result?: VerifierResult | undefined;
}

/** Outlives the card, so that a visitor who returns from the explorer finds the same files and result. */
let lastCheck: ProofCheck = {};

export function ProofCheckCard() {
  const [check, setCheck] = useState(lastCheck);
  const { proof, genesis } = check;
  const chooseProof = (file: File | undefined) => setCheck({ proof: file, genesis });

  useLayoutEffect(() => {
    lastCheck = check;
    if (check.result || !(proof ?? genesis)) return;
    void runCheck(check).then(
      (result) => result && setCheck((latest) => (latest === check ? { ...check, result } : latest)),
    );
  }, [check]);

  const result = check.result ?? (proof && { tone: 'good', title: 'Checking…', lines: [] });
  return (
    <div class="drop-target" {...fileDropHandlers(chooseProof)}>
      <Card title="Check a proof">
        <div class="drops">
          <FileDrop
            title="Receipt or other proof"
            hint="Drop or choose a file. It stays in this browser."
            file={proof}
            onFile={chooseProof}
          />
          <FileDrop
            title="Your genesis document"
            hint="Without it, the server's copy is used."
            file={genesis}
            onFile={(file) => setCheck({ proof, genesis: file })}
          />
        </div>
        <div role="status">
          {result && (
            <div class={`outcome ${result.tone}`}>
              <b>{result.title}</b>
              {result.lines.map((line) => (
                <p key={line} class="small">
                  {line}
                </p>
              ))}
            </div>
          )}
        </div>
      </Card>
    </div>
  );
}

async function runCheck({ proof, genesis }: ProofCheck): Promise<VerifierResult | undefined> {
  const notChecked = (line: string): VerifierResult => ({ tone: 'warn', title: 'Not checked.', lines: [line] });
  const verifier = await import('./verifier.ts').catch(() => null);
  if (verifier === null)
    return notChecked('The server did not send the code for this check. Reload the page, or use "synod verify".');

  return verifier
    .checkProofFile(proof, genesis)
    .catch((error) =>
      notChecked(
        error instanceof DOMException
          ? 'The browser cannot read a chosen file: it is a folder, or has changed since. Choose the file again.'
          : 'The check has failed in this browser. Use "synod verify".',
      ),
    );
}

/** Returns the handlers with which an element takes a dropped file. The innermost such element gets the file. */
export function fileDropHandlers(onFile: (file: File) => void) {
  const allowDrop = (event: DragEvent): void => {
    if (event.dataTransfer?.types.includes('Files')) event.preventDefault();
  };
  return {
    onDragEnter: allowDrop,
    onDragOver: allowDrop,
    onDrop(event: DragEvent) {
      const file = event.dataTransfer?.files[0];
      if (file === undefined) return;
      event.preventDefault();
      event.stopPropagation();
      onFile(file);
    },
  };
}

/** An invisible file input covers the area, so the browser handles clicks and keys. */
export function FileDrop({
  title,
  hint,
  file,
  onFile,
}: {
  title: string;
  hint: string;
  file: File | undefined;
  /** Gets undefined when the visitor removes the file. */
  onFile(file: File | undefined): void;
}) {
  const picker = useRef<HTMLInputElement>(null);
  const removeFile = () => {
    picker.current?.focus(); // the button is about to go
    onFile(undefined);
  };

  return (
    <div class="file-drop" {...fileDropHandlers(onFile)}>
      <label>
        <b>{title}</b> <span class="soft small">{file?.name ?? hint}</span>
        <input
          ref={picker}
          type="file"
          onChange={({ currentTarget: input }) => {
            if (input.files?.[0]) onFile(input.files[0]);
            input.value = ''; // so that the same file can be chosen again after an edit
          }}
        />
      </label>
      {file && (
        <button type="button" class="edge small" aria-label={`Remove ${file.name}`} onClick={removeFile}>
          Remove
        </button>
      )}
    </div>
  );
}
