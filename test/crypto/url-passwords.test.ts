// The password of a URL is hidden in a text, and in the SDK's errors. test/e2e/url-passwords.test.ts has the commands.

import t from 'tap';
import { ClientError } from '../../client/errors.ts';
import { hidePasswordOf, hideUrlPasswords } from '../../crypto/url-passwords.ts';
import { printable } from '../../protocol/base/printable.ts';

t.test('each password is hidden, also in a URL that does not parse', async (t) => {
  for (const password of [
    'secret',
    '1234',
    'a/b#c?d',
    '12/34',
    'a@b',
    'a:b',
    'two words',
    '%zz',
    'ü"\'',
    'x'.repeat(500),
  ])
    for (const start of ['https://shop', 'WS://', 'http:/shop', 'https://me@firm.example']) {
      const [url, shown] = [password, '***'].map((each) => `${start}:${each}@node:99999/a`) as [string, string];
      t.equal(hidePasswordOf(url), shown);
      t.equal(printable(`no answer from ${url}, try again`), `no answer from ${shown}, try again`);
      t.has(new ClientError('not-a-node', { url, because: [url] }), { details: { url: shown, because: [shown] } });
    }
  t.equal(hidePasswordOf('shop:secret@node:8000'), 'shop:***@node:8000');
  t.equal(hideUrlPasswords('ws://a:b@c:1 and ws://d:e@f:2'), 'ws://a:***@c:1 and ws://d:***@f:2');
});

t.test('other texts stay as they are', async (t) => {
  const texts = [
    'http://127.0.0.1:8000/v1 is down; ask ops@firm',
    'ws://[::1]:7000 a@b',
    '--id order:7@shop',
    'ws://me@a:1',
  ];
  t.strictSame(texts.map(hideUrlPasswords), texts);
});
