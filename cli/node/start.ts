// `synod start`: one replica, in the foreground, until a signal ends it or something fatal does.

import { existsSync } from 'node:fs';
import { Command, Option } from 'commander';
import { native } from '../../crypto/native.ts';
import { checkAgainstGenesis, loadGenesis } from '../../daemon/config.ts';
import { deferred } from '../../daemon/deferred.ts';
import type { Between } from '../../daemon/node/epoch-run.ts';
import { asksToEnd, inWords, onSignals } from '../../daemon/signals.ts';
import { createLogs, reloadLevel } from '../../daemon/telemetry/logging.ts';
import { GuardError, KeyError } from '../../keys/errors.ts';
import { asEpoch, type Epoch } from '../../protocol/base/types.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { EXIT, explainError, orComplain, usageError } from '../shared/errors.ts';
import { findNode, nodeArgument } from '../shared/network.ts';

interface Options {
  readonly app?: string;
  readonly observe?: true;
  readonly passphraseFile?: string;
  readonly withParent?: true;
}

export function startCommand() {
  return new Command('start')
    .description('run one replica until SIGTERM or SIGINT')
    .addArgument(nodeArgument())
    .option('--observe', 'if the node is not a member, follow the chain until an epoch change adds it')
    .option('--app <module>', 'run this application on the decided blocks (default: `app` in the config)')
    .option('--passphrase-file <file>', 'its first line opens the keys (default: `passphraseFile` in the config)')
    .addOption(
      // For `dev` and `demo`: a replica must never outlive its parent process.
      new Option('--with-parent', 'stop when standard input ends').hideHelp(),
    )
    .addHelpText(
      'after',
      `
Logs go to standard output. The first SIGTERM or SIGINT finishes what is in flight and ends with exit code 0, a second one ends
at once. SIGHUP applies the config's log.level; other settings need a restart. Exit code 1: something fatal happened, the last log line says what.

Examples:
  $ synod start net/node-0
  $ SYNOD_PASSPHRASE=... synod start`,
    )
    .action(start);
}

async function start(
  path: string | undefined,
  { observe: asObserver, withParent, ...overrides }: Options,
): Promise<void> {
  const config = { ...findNode(path), ...overrides };
  if (config.app !== undefined && !existsSync(config.app))
    throw usageError(`the application ${config.app} does not exist`, 'Give the path of its JavaScript module.');
  const { genesis } = orComplain(loadGenesis(native, config.genesis));
  // A later epoch may have other members, which the log names.
  const problem =
    existsSync(config.epochsFile) || asObserver === true ? undefined : checkAgainstGenesis(config, genesis);
  if (problem !== undefined) orComplain(problem);
  const { logger, flush } = createLogs({ ...config.log, member: config.member });
  const end = (code: number): never => {
    flush();
    // Not exitCode: nothing that is still open may keep a stopped replica alive.
    process.exit(code);
  };
  const onBug = (error: unknown) => {
    logger.fatal({ err: error }, 'uncaught error');
    process.stderr.write(explainError(error).text);
    end(EXIT.failure);
  };
  process.on('uncaughtException', onBug);
  process.on('unhandledRejection', onBug);

  let stopping = false;
  let stop: (() => Promise<void>) | undefined;
  const onEnd = (reason: string) => {
    if (stopping) {
      logger.warn({ reason }, 'stopping at once');
      end(EXIT.failure);
    }
    stopping = true;
    logger.info({ reason }, 'stopping');
    // Before the replica runs there is nothing to finish.
    if (stop === undefined) end(EXIT.ok);
    stop?.().then(() => end(EXIT.ok), onBug);
  };
  onSignals((event) => {
    if (asksToEnd(event)) onEnd(event);
    else if (event === 'SIGHUP') reloadLevel(logger, config.file);
    else logger.warn(inWords(event));
  });
  if (withParent === true) {
    process.stdin.resume();
    process.stdin.on('end', () => onEnd('parent ended'));
    process.stdin.on('error', () => onEnd('parent ended'));
  }

  try {
    // Loaded only here: the other commands need neither the database nor the sockets.
    const { MemberNode } = await import('../../daemon/node/member.ts');
    const { bindFounder, loadKeys, placeIn } = await import('../../daemon/node/node-keys.ts');
    const { EpochOver } = await import('../../daemon/node/epoch-files.ts');
    const { askBeforeStart } = await import('../../daemon/node/epoch-scout.ts');
    const keys = await loadKeys(config, logger);
    if (await bindFounder(config, keys, genesis))
      logger.info({ chain: genesis.name }, 'the key is now bound to this chain');
    /** Returns false if following ended before the goal. */
    const follow = async (until: 'member' | 'latest' | Epoch): Promise<boolean> => {
      const ending = new AbortController();
      const { promise: ended, resolve } = deferred<void>();
      stop = () => {
        ending.abort();
        return ended;
      };
      const { observe } = await import('../../daemon/node/observer.ts');
      const isThere = await observe({ config, keys, until, logger, signal: ending.signal });
      resolve();
      stop = undefined;
      return isThere;
    };
    if (asObserver === true && !(await follow('member'))) return;
    const laterEpochOf = (error: unknown): Epoch => {
      if (error instanceof EpochOver) return error.latest;
      // [REC-10] The marks are of a later epoch.
      if (error instanceof GuardError && error.code === 'guard-epoch-passed') return asEpoch(Number(error.fields.file));
      // [REC-7] A restored replica has only its current key, and the proofs of that key's epoch.
      if (error instanceof KeyError && existsSync(config.epochsFile)) {
        const { last } = loadEpochs(genesis, config.epochsFile);
        if (last.epoch > Number(error.fields.epoch) && !('refused' in placeIn(last, config, keys))) return last.epoch;
      }
      throw error;
    };
    await askBeforeStart(config, genesis, logger);
    /** [EPO-32] True if no reachable peer has the blocks that end the epoch. Its members may still have to decide them. */
    let stays = false;
    for (;;) {
      const between: Between = { stays };
      const node = await MemberNode.start(config, keys, logger, between).catch(laterEpochOf);
      if (typeof node === 'number') {
        // The log ends before this epoch. The replica follows the others there, without a vote.
        stays = !(await follow(node));
        if (stopping) return;
        continue;
      }
      stop = () => node.stop();
      const reason = await node.done;
      if (typeof reason === 'number') end(reason);
      if (stopping || typeof reason === 'number') return;
      // The node has ended. The next start reports why it is no longer a member.
      stop = undefined;
      await node.stop();
      // [EPO-19] Peers no longer accept its old identity, so it catches up as an observer.
      if (reason === 'behind') stays = !(await follow(asObserver === true ? 'member' : 'latest'));
      if (stopping) return;
    }
  } catch (error) {
    const { text, exit } = explainError(error);
    logger.fatal({ err: error }, 'not started');
    process.stderr.write(text);
    end(exit);
  }
}
