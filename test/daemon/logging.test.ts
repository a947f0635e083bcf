// Tests the lines of a node's logger, as a log collector reads them.

import t from 'tap';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import { Program } from '../support/program.ts';

t.test("a caller's fields never replace those of the logger", async (t) => {
  const script = `
    import { createLogger } from '${moduleUrl('daemon/telemetry/logging.ts')}';
    const { logger, flush } = createLogger({ level: 'info', format: 'json', member: 'north' });
    logger.warn({ level: 'stopped', member: 'south', err: new Error('why') }, 'text');
    flush();`;
  const { stdout } = await new Program(['--input-type=module', '-e', script], { executable: process.execPath }).ended;

  t.match(JSON.parse(stdout), { level: 'warn', member: 'north', 'fields.level': 'stopped', err: { message: 'why' } });
});

t.test('only the format `pretty` loads pino-pretty', async (t) => {
  const script = `
    import { createRequire } from 'node:module';
    import { createLogger } from '${moduleUrl('daemon/telemetry/logging.ts')}';
    for (const format of ['json', 'pretty']) {
      const { logger, flush } = createLogger({ level: 'info', format, member: 'north' });
      const modules = Object.keys(createRequire(process.execPath).cache);
      logger.info('loaded: ' + modules.some((path) => path.includes('pino-pretty')));
      flush();
    }`;
  const { stdout } = await new Program(['--input-type=module', '-e', script], { executable: process.execPath }).ended;

  t.match(stdout, /"msg":"loaded: false"\}\n.* INFO: loaded: true/);
});

t.test('foreign text adds no line and no control character, in either format', async (t) => {
  const text = 'a\nforged\r\u001b[31m\u009b\u007f\u2028\u202e\\n';
  const script = `
    import { createLogger } from '${moduleUrl('daemon/telemetry/logging.ts')}';
    const text = ${JSON.stringify(text)};
    for (const format of ['json', 'pretty']) {
      const { logger, flush } = createLogger({ level: 'info', format, member: 'north' });
      logger.child({ name: text }).warn({ text, [text]: [{ text }], error: text, err: new Error(text) }, text);
      flush();
    }`;
  const { stdout } = await new Program(['--input-type=module', '-e', script], { executable: process.execPath }).ended;

  t.notMatch(stdout, /[^\n -~]/);
  t.notMatch(stdout, /^\s*forged/m);
  t.match(JSON.parse(stdout.split('\n')[0]!), { msg: text, text }, 'a collector gets the exact text');
});

t.test('no line has the password of a URL, in either format', async (t) => {
  const script = `
    import { createLogger } from '${moduleUrl('daemon/telemetry/logging.ts')}';
    const url = 'wss://north:made-up@south.example:7000';
    for (const format of ['json', 'pretty']) {
      const { logger, flush } = createLogger({ level: 'info', format, member: 'north' });
      logger.warn({ first: 'ws://a:1', url, urls: [url], err: new Error(url) }, url);
      flush();
    }`;
  const { stdout } = await new Program(['--input-type=module', '-e', script], { executable: process.execPath }).ended;

  t.notMatch(stdout, 'made-up');
  t.has(JSON.parse(stdout.split('\n')[0]!), { first: 'ws://a:1', url: 'wss://north:***@south.example:7000' });
});
