// `synod playground`: serves the page on which a learner plays with Paxos, Raft and PBFT, or writes that page as a
// static site.
//
// The page runs the real protocol code in the simulator, inside the browser. So this command starts no replica, and any
// web server can serve the written files.

import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Command } from 'commander';
import { usageError } from '../../cli/shared/errors.ts';
import { writeLine } from '../../cli/shared/output.ts';
import { portOption, servePage } from '../../cli/shared/page-server.ts';
import { PAGE_FOLDER, pageFiles } from '../../daemon/http/page.ts';
import { projectPath } from '../../daemon/own-files.ts';
import { contentOf, fillFolder } from '../../storage/files.ts';

export function playgroundCommand() {
  return new Command('playground')
    .summary('learn Paxos, Raft and PBFT in a simulator in your browser')
    .description(
      'Serve an interactive page on which you learn Paxos, Raft and PBFT. The page simulates a network in your ' +
        'browser, and needs no running replica.',
    )
    .addOption(portOption().conflicts('out'))
    .option('--out <dir>', 'instead of serving the page, write it as a static site to this new or empty directory')
    .addHelpText('after', '\nExamples:\n  $ synod playground\n  $ synod playground --out site')
    .action(playground);
}

async function playground({ port, out }: { readonly port: number; readonly out?: string }): Promise<void> {
  const files = pageFiles();
  if (files.length === 0) throw usageError('the page is not built', 'Run `npm run build`.');
  if (out === undefined) {
    await writeLine(`The playground is at ${await servePage(port)}#playground (Ctrl-C ends it).`);
    return await new Promise(() => undefined);
  }
  if (contentOf(out).length > 0) throw usageError(`${out} is not empty`, 'Give a new or empty directory.');
  const copy = async (draft: string) => {
    for (const name of files) await copyFile(join(PAGE_FOLDER, name), join(draft, name));
    await copyFile(projectPath('dist/playground.html'), join(draft, 'playground.html'));
  };
  await fillFolder(out, copy, 0o755);
  await writeLine(`Serve ${out} with any web server. ${join(out, 'playground.html')} also opens from disk.`);
}
