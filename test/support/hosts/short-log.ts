// Runs the node of the given config with a retention of four blocks, which no config allows,
// and by default with the exporting counter.

import { unwrapOrThrow } from '../../../cli/shared/errors.ts';
import { native } from '../../../crypto/native.ts';
import { loadConfig, loadGenesis } from '../../../daemon/config.ts';
import { lockDataFolder } from '../../../daemon/node/folder-lock.ts';
import { NodeLifecycle } from '../../../daemon/node/lifecycle.ts';
import { exitNow } from '../../../daemon/process/exit.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { createLogger } from '../../../daemon/telemetry/logging.ts';
import { openHosting } from '../../../hosting/open-hosting.ts';

const config = {
  app: modulePath('test/support/export-app.ts'),
  ...unwrapOrThrow(loadConfig(process.argv[2]!)),
  retainBlocks: 4,
};
const life = new NodeLifecycle(config, createLogger({ ...config.log, member: config.member }).logger, openHosting);
process.on('SIGTERM', () => life.stop().then(() => exitNow(0)));
await life.run(
  unwrapOrThrow(loadGenesis(native, config.genesis)).genesis,
  process.argv[3] === '--observe',
  await lockDataFolder(config),
);
