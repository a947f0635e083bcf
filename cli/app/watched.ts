// Wraps the application inside each child process of `synod app check` (twins.ts).
//
// The wrapper shifts the clock, and can use up a part of the stack before each block. It also gives the application a
// `trace` function, which writes the steps of the last block to a file. The parent process reads both copies' files to
// say where they diverged. A real node never loads this file.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { AppContext, Application, TracedStep } from '../../hosting/contract/application.ts';

const TRACE_FILE = 'synod-trace';

export function setClock(time: number): void {
  const realNow = Date.now;
  const shift = time - realNow();
  Date.now = () => realNow() + shift;
  globalThis.Date = new Proxy(Date, {
    apply: () => new Date().toString(),
    construct: (target, args, subclass) => Reflect.construct(target, args.length === 0 ? [Date.now()] : args, subclass),
  });
}

/**
 * Returns the application's class, wrapped so that it writes a trace.
 * @param frames the number of stack frames to use up before each block
 */
export function watched(App: new () => Application, frames: number) {
  const callAtStackDepth = <Value>(left: number, work: () => Value): Value =>
    left === 0 ? work() : callAtStackDepth(left - 1, work);
  return class {
    constructor() {
      const app = new App();
      const open = app.open.bind(app);
      const execute = app.execute.bind(app);
      app.execute = (block) => callAtStackDepth(frames, () => execute(block));
      app.open = (chain: AppContext) => {
        const trace = (steps: readonly TracedStep[]) =>
          writeFileSync(join(chain.directory, TRACE_FILE), JSON.stringify(steps));
        return open({ ...chain, trace });
      };
      // biome-ignore lint/correctness/noConstructorReturn: a subclass would miss methods that are fields
      return app;
    }
  };
}

/** Returns the steps of the last block in this state's directory. None if the application does not call `trace`. */
export function readTrace(directory: string): TracedStep[] {
  const file = join(directory, TRACE_FILE);
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : [];
}
