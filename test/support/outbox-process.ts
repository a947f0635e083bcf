// Submits three transactions through an outbox, and kills itself at the given step: before or after a write.

import { deserialize } from 'node:v8';
import { connect, Outbox } from '../../client/index.ts';
import { FileStorage } from '../../client/submit/outbox-file.ts';

const { request, path, round, killAt } = deserialize(Buffer.from(process.argv[2]!, 'hex'));
const client = await connect(request);
const file = new FileStorage(path);
let steps = 0;
const step = () => steps++ === killAt && process.kill(process.pid, 'SIGKILL');
const outbox = new Outbox(client, {
  get: (key) => file.get(key),
  putIfAbsent: (key, value) => {
    step();
    return file.putIfAbsent(key, value).finally(step);
  },
});
for (const name of 'abc') await outbox.submit(name + round, Buffer.from(name + round));
await client.close();
