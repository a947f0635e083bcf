// `synod doctor`: checks a replica's host and peers, before a start or while the replica runs.
//
// This file asks the members once, runs the checks of the folder doctor/, and prints one row for each. A check that
// throws becomes a failed row, so that one problem does not hide the others. Only a failure gives exit code 1; a
// warning does not. The command never decrypts the replica's key, and opens the log only of a stopped node.

import { Command } from 'commander';
import { native } from '../../crypto/native.ts';
import { loadGenesis } from '../../daemon/config.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { READER_KEY_HELP } from '../shared/clients.ts';
import { testSwitchableDriverSettings } from '../shared/driver-trial.ts';
import { loadEpochs, ownEpochsFile } from '../shared/epochs-file.ts';
import { EXIT, unwrapOrThrow } from '../shared/errors.ts';
import { loadNodeConfigAsOwner, nodeArgument, ownApiOf, sendsOverHttpOption } from '../shared/network.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { formatTable, paletteFor, writeJson, writeLine } from '../shared/output.ts';
import { checkBackup } from './doctor/backup.ts';
import { checkEpoch, findForgedProof } from './doctor/epochs.ts';
import { type DoctorFinding, runCheck } from './doctor/finding.ts';
import {
  checkAddressFamily,
  checkDiskSpace,
  checkFilePermissions,
  checkFsyncTimes,
  checkOpenFiles,
  checkPorts,
  checkRetention,
  measureFsyncTimes,
} from './doctor/host.ts';
import { checkAccess, checkCertificate } from './doctor/http.ts';
import { checkLastStart, checkRecordedDamage, listFailingChecks } from './doctor/node.ts';
import { checkClock, checkPeers, checkService, checkVersions, surveyMembers } from './doctor/peers.ts';

const define = () =>
  new Command('doctor')
    .summary("check a node's host and its connections for common problems")
    .description(
      "Check a node's host for common problems, before a start or while the node runs. The checks cover the " +
        'health of the node and the network, the last start, the clock, the disk, the limit of open files, ports, peers, file permissions, versions, ' +
        'access without a token, the TLS certificate, ' +
        "the retention of blocks, the last backup, the proof of the node's epoch and, with `evm`, the time that " +
        'geth needs for the worst block.',
    )
    .addArgument(nodeArgument())
    .addOption(timeoutOption("how long to wait for the other members' answers", '5s'))
    .option('--key <file>', READER_KEY_HELP)
    .addOption(sendsOverHttpOption())
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      `
Run this command on the replica's host, as the replica's user. It does not need the passphrase of the replica's key.
The exit code is 1 if a check fails, and 0 if there are only warnings.

Examples:
  $ synod doctor
  $ synod doctor /etc/synod`,
    );

type Options = OptionsOf<typeof define>;

export const doctorCommand = () => define().action(runDoctor);

const failedTrialResult = (error: unknown) => ({
  found: errorMessageOf(error),
  remedy: 'see docs/applications/drivers.md',
});

/** Runs all checks and prints their results. */
async function runDoctor(node: string | undefined, { timeout, key, json, allowHttp }: Options) {
  const config = loadNodeConfigAsOwner(node);
  const { genesis } = unwrapOrThrow(loadGenesis(native, config.genesis));
  const { member } = config;
  // The other checks need the members of the last epoch, and a forged epoch names none that count.
  const forged = await findForgedProof(config, genesis);
  if (forged !== null) return printReport({ member, checks: [{ check: 'epoch', ...forged }] }, json);

  const epochs = loadEpochs(genesis, ownEpochsFile(config));
  const { isRunning, peers, overview } = await surveyMembers(config, { key, allowHttp }, timeout);
  const { parameters, members } = epochs.last;
  const address = usableAddress(members.find(({ name }) => name === config.member)?.address);

  // Only a running node knows whether it is the program at one of its ports. Its checks have their own rows.
  const lacksPort = isRunning && overview.node?.checks.some(({ code }) => code.endsWith('-port-unavailable'));
  const checkAllPorts = async () => (await checkAddressFamily(config, address)) ?? checkPorts(config, isRunning);

  const checks = [
    await runCheck('service', () => checkService(overview, isRunning)),
    ...(isRunning
      ? listFailingChecks(overview)
      : [
          await runCheck('last-start', () => checkLastStart(config)),
          await runCheck('damaged', () => checkRecordedDamage(config)),
        ]),
    await runCheck('clock', () => checkClock(peers, parameters.timeDriftMsMax)),
    await runCheck('disk-sync', () => checkFsyncTimes(measureFsyncTimes(config.dataDir), parameters.viewTimeoutMs)),
    await runCheck('disk-space', () => checkDiskSpace(config)),
    await runCheck('retention', () => checkRetention(config)),
    await runCheck('open-files', () => checkOpenFiles(config, members.length)),
    ...(lacksPort ? [] : [await runCheck('ports', checkAllPorts)]),
    await runCheck('peers', () => checkPeers(peers, epochs.last, isRunning)),
    await runCheck('file-modes', () => checkFilePermissions(config)),
    await runCheck('versions', () => checkVersions(peers)),
    await runCheck('backup', () => checkBackup(config, epochs.last.epoch, Date.now())),
  ];

  if (overview.chain.access === 'permissioned') checks.push(await runCheck('access', () => checkAccess(config)));
  const { tls, names = [] } = config.http ?? {};
  if (tls) checks.push(await runCheck('tls', () => checkCertificate(tls, names, Date.now())));
  const tried = await testSwitchableDriverSettings(epochs.last.app, config.appOptions).catch(failedTrialResult);
  if (tried) checks.push({ check: 'worst-block', result: tried.remedy === null ? 'ok' : 'warn', ...tried });

  // This check comes last, because it may give up root's rights.
  const api = ownApiOf(config, { allowHttp });
  checks.push(await runCheck('epoch', () => checkEpoch(config, genesis, api, { isRunning, timeoutMs: timeout })));
  return printReport({ member, running: isRunning, checks }, json);
}

interface Report {
  readonly member: string;
  /** Absent if the node was not asked. */
  readonly running?: boolean;
  readonly checks: readonly (DoctorFinding & { readonly check: string })[];
}

/** Prints the results. Sets exit code 1 if a check has failed. */
async function printReport(report: Report, json = false): Promise<void> {
  const { checks } = report;
  if (checks.some(({ result }) => result === 'fail')) process.exitCode = EXIT.failure;
  if (json) return writeJson(report);

  const { red, yellow } = paletteFor(process.stdout);
  const rows = checks.flatMap(({ check, result, found, remedy }) => [
    [check, result, found],
    ...(remedy === null ? [] : [['', '', `do: ${remedy}`]]),
  ]);
  for (const line of formatTable([['check', 'result', 'found'], ...rows]))
    await writeLine(line.replace(/(?<=^\S+ +)(fail|warn)/, (word) => (word === 'fail' ? red : yellow)(word)));
}
