// Keeps the founding simple. The drill shows that the page's commands are enough (support/drill/founding.ts).

import t from 'tap';
import { FoundingCommands, foundingPage } from '../support/hosts/founding-page.ts';

const steps = foundingPage.slice(0, foundingPage.indexOf('\n## Next steps'));

t.test('each step of a party is one command, from the release folder on', async (t) => {
  const commands = new FoundingCommands().left;
  t.match(commands[0], /install\.sh$/, 'the page begins at the release folder');
  for (const command of commands)
    t.match(command, /^(synod|sh \S+\.sh|cp) ?[\w $./-]*$/, `one command, and no editor: ${command}`);
  t.notMatch(steps, /`(sudo|synod|systemctl|sh|mv|cp|cd|install) (?!init`)/, 'no sentence hides a command');
  t.notMatch(steps, /\bedit|config\.json/i, 'no sentence asks for an edit');
});

t.test('a party meets four kinds of key, and no token', async (t) => {
  t.strictSame([...new Set(steps.match(/\w+(?=\.key\b)/g))].sort(), ['client', 'issuer', 'operator', 'replica']);
  t.notMatch(steps, /token/i);
});
