// How an abort ends the process of an application. The process here is a stand-in that notes what it is told.

import t from 'tap';
import { AppProcess, type AppProcessOptions } from '../../hosting/process/app-process.ts';
import type { launchChild } from '../../hosting/process/launch.ts';

function startStandIn() {
  const told: string[] = [];
  const aborting = new AbortController();
  let answer: (message: unknown) => void = () => {};

  const launch: typeof launchChild = ({ message }) => {
    answer = message;
    let end: (reason: string | null) => void = () => {};
    const ended = new Promise<string | null>((resolve) => (end = resolve));
    const endBy = (how: string, reason: string | null) => () => {
      told.push(how);
      end(reason);
    };
    return { send() {}, close: endBy('close', null), kill: endBy('kill', 'killed'), ended };
  };

  const chain = {} as AppProcessOptions['chain']; // only the process reads this
  const starting = AppProcess.start({ module: 'app.js', chain, signal: aborting.signal }, launch);
  return { told, starting, abort: () => aborting.abort(), open: () => answer({ value: OPENED, micros: 0 }) };
}

const OPENED = {
  code: { name: 'app', versions: [1], hash: 'ab'.repeat(32) },
  position: { height: 0, hash: new Uint8Array(32) },
  durable: 0,
  binding: {},
  has: { admit: false, query: false, snapshots: false, verify: false, healing: false },
};

t.test('an abort kills an application that has not opened', async (t) => {
  const { told, starting, abort } = startStandIn();
  abort();
  await t.rejects(starting, { code: 'app-failed' });
  t.same(told, ['kill']);
});

t.test('an abort lets an application close as soon as it has opened', async (t) => {
  const { told, starting, abort, open } = startStandIn();
  open();
  abort();
  t.equal(await (await starting).close(), null);
  t.same(told, ['close']);
});
