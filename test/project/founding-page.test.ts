// Keeps the founding short. The drill shows that the page's commands are enough (support/drill/founding.ts).

import t from 'tap';
import { FoundingCommands, foundingPage } from '../support/hosts/founding-page.ts';

const steps = foundingPage.slice(0, foundingPage.indexOf('\n## Next steps'));

t.test('a party types at most eleven commands, even if it is also the issuer and the assembler', async (t) => {
  const commands = new FoundingCommands().left;
  t.match(commands[0], /install\.sh$/, 'the count begins at the release folder');
  t.ok(commands.length <= 11, `${commands.length} commands`);
  for (const command of commands)
    t.match(command, /^(synod|sh \S+\.sh|cp) ?[\w $./-]*$/, `one command, and no editor: ${command}`);
  t.notMatch(steps, /`(sudo|synod|systemctl|sh|mv|cp|cd|install) (?!init`)/, 'no sentence hides a command');
  t.notMatch(steps, /\bedit|config\.json/i, 'no sentence asks for an edit');
});

t.test('a party meets four kinds of key, and no token', async (t) => {
  t.strictSame([...new Set(steps.match(/\w+(?=\.key\b)/g))].sort(), ['client', 'issuer', 'operator', 'replica']);
  t.notMatch(steps, /token/i);
});
