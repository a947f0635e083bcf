// The counter with `export` and `import` instead of snapshots. It has neither while its directory has the file `plain`,
// and reports the height in the file `durable` as durable.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Application, ChainFacts, OrderedBlock, Position } from '../../hosting/contract/application.ts';
import Counter from './counter-app.ts';

// biome-ignore lint/style/noDefaultExport: synod loads an application from the default export
export default class Exporter implements Application {
  readonly #counter = new Counter();
  #directory = '';
  export?: (file: string) => void;
  import?: (file: string) => Position;

  open(chain: ChainFacts) {
    this.#directory = chain.directory;
    const state = join(chain.directory, 'state');
    if (!existsSync(join(chain.directory, 'plain'))) {
      this.export = (file) => writeFileSync(file, readFileSync(state, 'utf8').padStart(3 << 19));
      this.import = (file) => {
        writeFileSync(state, readFileSync(file));
        return this.#counter.open(chain);
      };
    }
    return this.#counter.open(chain);
  }

  query(path: string) {
    return this.#counter.query(path);
  }

  async execute(block: OrderedBlock) {
    const file = join(this.#directory, 'durable');
    const durable = existsSync(file) ? Number(readFileSync(file, 'utf8')) : block.height;
    return { ...(await this.#counter.execute(block)), durable: Math.min(durable, block.height) };
  }
}
