// The console's card that takes a proof, and optionally the visitor's own genesis document, and shows the result of
// verifier.ts. No file leaves the browser.
//
// The verifier loads on first use, which keeps it out of the page's first download. If the visitor chooses another file
// during a check, the earlier result is dropped, so a result is never shown beside the wrong file.

import { useEffect, useState } from 'preact/hooks';
import { Card } from './cards.tsx';
import type { VerifierResult } from './verifier.ts';

export function ProofCheckCard() {
  const [receipt, setReceipt] = useState<File>();
  const [genesis, setGenesis] = useState<File>();
  const [result, setResult] = useState<VerifierResult>();

  useEffect(() => {
    if (receipt === undefined) return;
    let wanted = true;
    setResult({ tone: 'good', title: 'Checking…', lines: [] });
    void import('./verifier.ts')
      .then(({ checkProofFile }) => checkProofFile(receipt, genesis))
      .catch(
        (error): VerifierResult => ({
          tone: 'warn',
          title: 'Not checked.',
          lines: [String(error), 'Reload the page, or use "synod verify".'],
        }),
      )
      .then((next) => wanted && setResult(next));
    return () => {
      wanted = false;
    };
  }, [receipt, genesis]);

  return (
    <Card title="Check a proof">
      <div class="drops">
        <FileDrop
          title="Receipt or other proof"
          hint="Drop or choose a file. It stays in this browser."
          file={receipt}
          onFile={setReceipt}
        />
        <FileDrop
          title="Your genesis document"
          hint="Without it, the server's copy is used."
          file={genesis}
          onFile={setGenesis}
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
  );
}

/** An invisible file input covers the area, so the browser handles drops, clicks and keys. */
export function FileDrop({
  title,
  hint,
  file,
  onFile,
}: {
  title: string;
  hint: string;
  file: File | undefined;
  onFile(file: File): void;
}) {
  return (
    <label>
      <b>{title}</b> <span class="soft small">{file?.name ?? hint}</span>
      <input
        type="file"
        onChange={({ currentTarget: input }) => {
          if (input.files?.[0]) onFile(input.files[0]);
          input.value = ''; // so that the same file can be chosen again after an edit
        }}
      />
    </label>
  );
}
