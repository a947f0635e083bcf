// Keeps a firm's recipe short and simple. e2e/install/consortium.test.ts shows that the page's commands are enough.

import t from 'tap';
import { foundingCommands, foundingPage, stepCommands, twoHostCommands } from '../support/hosts/founding-page.ts';

const steps = foundingPage.slice(0, foundingPage.indexOf('\n## Next steps'));

t.test('a firm needs at most 14 commands from the release archive to a first receipt, with backups', async (t) => {
  const receiptAt = foundingCommands.findIndex(({ line }) => line.includes('/v1/transactions'));
  const lines = foundingCommands.slice(0, receiptAt + 1).map(({ line }) => line);

  t.match(lines[0], /^tar .*\.tar\.gz$/, 'the page begins at the archive');
  for (const part of ['--tls ', 'genesis assemble', '--backups'])
    t.match(lines.join('\n'), part, 'the count includes it');
  t.ok(lines.length <= 14, `${lines.length} commands, for the firm that also assembles`);
});

t.test('a second host takes at most five more commands, and no second use of the issuer', async (t) => {
  const more = twoHostCommands.length - foundingCommands.length;
  t.ok(more <= 5, `${more} more commands`);

  const signings = twoHostCommands.filter(({ line }) => line.includes('grant add'));
  t.equal(signings.length, 1);
  t.match(signings[0]?.line, /\$CLIENT .*\$OBSERVER /);
  t.match(foundingPage, /^\| 7000 \|.*both hosts of each other party; your second host/m, 'the firewall lets it in');
});

t.test('each step is one command, without JSON, an editor or an application', async (t) => {
  for (const { line } of stepCommands)
    t.match(line, /^(synod|sh \S+\.sh|tar|curl) ?[\w $./:,-]*(> \w+\.json)?$/, `one plain command: ${line}`);
  t.notMatch(steps, /`(sudo|synod|systemctl|sh|mv|cp|cd|install) (?!init`|submit`)/, 'no sentence hides a command');
  t.notMatch(steps, /\bedit|config\.json|```json/i, 'no sentence asks for an edit');
  t.notMatch(steps, /ledger\.js|--app/);
});

t.test('a party meets four kinds of key', async (t) => {
  const keys = new Set(steps.match(/\w+(?<!tls)(?=\.key\b)/g));
  t.strictSame([...keys].sort(), ['client', 'issuer', 'operator', 'replica']);
});
