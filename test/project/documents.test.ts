// Checks that references to documents and source files lead somewhere, and that the map names every page.

import t from 'tap';
import { deadReferences, projectFiles, textFile } from '../support/links.ts';

const pages = projectFiles.filter((path) => /^docs\/.+\/.*\.md$/.test(path));

t.test('every link, anchor, path and quoted section leads somewhere', async (t) => {
  const checked = projectFiles.filter(
    // This file holds planted faults.
    (path) => /\.(md|tsx?|mjs|txt)$|^(deploy|\.ci)\//.test(path) && path !== 'test/project/documents.test.ts',
  );
  for (const path of ['README.md', 'protocol/core.ts', 'deploy/synod.service']) t.ok(checked.includes(path), path);
  t.strictSame(checked.map(textFile).flatMap(deadReferences), []);
});

t.test('the map names every page, and the README leads to it', async (t) => {
  const { text } = textFile('docs/README.md');
  // Decision records are for contributors, who find them through CONTRIBUTING.md.
  const forUsers = pages.filter((path) => !path.startsWith('docs/explain/adr/'));
  t.ok(forUsers.length > 0);
  t.strictSame(
    forUsers.filter((path) => !text.includes(`](${path.slice('docs/'.length)})`)),
    [],
  );
  t.match(textFile('README.md').text, '](docs/README.md)');
});

t.test('planted faults in a document are found', async (t) => {
  const found = (text: string) => deadReferences({ path: 'docs/page.md', text: `# The \`top\`, here\n${text}` });
  for (const text of [
    '[a](failover.svg#b) [c](https://c/d.md) [e](#the-top-here) [f](reference/wire.md#frame) [g](explain/)',
    '`daemon/loop/loop.ts` [h](reference/wire.md), "Frame" and ADR 6, "Assumptions"',
    '`[i](no.md)`\n```\n[j](no.md)\n```',
  ])
    t.strictSame(found(text), [], text);
  for (const [text, finding] of Object.entries({
    '[a](no.md)': 'no.md does not exist',
    '[a]: no.md': 'no.md does not exist',
    '[a](#no)': '#no is no heading',
    '[a](reference/wire.md#no)': 'reference/wire.md#no is no heading',
    '[a](reference/wire.md), "No"': 'reference/wire.md has no section "No"',
    '`loop/no.ts`': 'loop/no.ts does not exist',
    '`pbft/pbft.ts`': 'pbft/pbft.ts does not exist',
    '`docs/no.md`': 'docs/no.md does not exist',
    'ADR 999': 'ADR 999 does not exist',
  }))
    t.strictSame(found(text), [`docs/page.md:2: ${finding}`], text);
});

t.test('planted faults in code are found', async (t) => {
  const found = (text: string) => deadReferences({ path: 'a.ts', text: `let a;\n${text}` });
  for (const text of [
    '// See pbft/pbft.ts (docs/reference/wire.md, "Frame").',
    "write('invented/file.ts'); // like daemon/loop/loop.ts",
  ])
    t.strictSame(found(text), [], text);
  for (const [text, finding] of Object.entries({
    '// See loop/no.ts.': 'loop/no.ts does not exist',
    'a = 1; /** See oop/loop.ts. */': 'oop/loop.ts does not exist',
    '# See (docs/no.md).': 'docs/no.md does not exist',
    "fail('docs/no.md lists them');": 'docs/no.md does not exist',
    '// docs/reference/wire.md#no': 'docs/reference/wire.md#no is no heading',
    '// docs/reference/wire.md,\n// "No such\n// section"': 'docs/reference/wire.md has no section "No such section"',
    '// ADR 6, "No"': 'ADR 6 has no section "No"',
  }))
    t.strictSame(found(text), [`a.ts:2: ${finding}`], text);
});
