// `npm run playground`: serves the playground and the incident viewer on loopback.
// Each page is one file that also opens from disk. A server helps if the browser cannot read the clone's files.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Command } from 'commander';
import { runCommand } from '../../cli/program.ts';
import { writeLine } from '../../cli/shared/output.ts';
import { portOption } from '../../cli/shared/page-server.ts';
import { projectPath } from '../../daemon/process/project-files.ts';

async function serve({ port }: { readonly port: number }): Promise<void> {
  const server = createServer(({ url }, response) => {
    const page = readFileSync(projectPath(url === '/incident.html' ? 'dist/incident.html' : 'dist/playground.html'));
    response.writeHead(200, { 'content-type': 'text/html' }).end(page);
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`; // a TCP server has a port
  await writeLine([`The playground is at ${url} (Ctrl-C ends it).`, `The incident viewer is at ${url}incident.html`]);
}

const command = new Command('npm run playground --').description('Serve the playground and the incident viewer.');
process.exitCode = await runCommand(command.addOption(portOption()).action(serve));
