// Creates the host that a node's config asks for: a supervisor's socket in production, or a child process in
// development. host.ts explains what a host does.

import { join } from 'node:path';
import type { NodeConfig } from '../../daemon/config.ts';
import { type AppHost, ChildHost } from './host.ts';
import { SocketHost } from './supervisor.ts';

/** Returns null if the node runs no application. */
export function createAppHost({
  app,
  appOptions,
  appSocket,
  dataDir,
  dev,
}: Pick<NodeConfig, 'app' | 'appOptions' | 'appSocket' | 'dataDir' | 'dev'>): AppHost | null {
  if (appSocket !== undefined) return new SocketHost(appSocket);
  return app === undefined ? null : new ChildHost(app, join(dataDir, 'app'), appOptions, dev);
}
