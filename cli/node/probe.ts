// `synod node probe`: a check with an exit code, for containers and for monitors.
//
// By default the command requests /healthz or /readyz of the node on this host, because an image has no curl.
// With `--url` it is a user instead. No node sees a dead balancer, an expired certificate or a proxy that drops tokens,
// so only such a user can page somebody. The probe believes no status code, which a proxy can invent or cache: it
// verifies the receipt of a no-op, in a block that is newer than its first read. No application sees a no-op.

import { Command } from 'commander';
import { addEpochsFile, epochsFileLimit } from '../../client/epochs-reader.ts';
import { fetchBounded } from '../../client/net/fetch-bounded.ts';
import { verifyReceiptProof } from '../../client/proofs/log-kinds.ts';
import { invalidProofError } from '../../client/proofs/not-proved.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { fileBytesMax, type NodeConfig } from '../../daemon/config.ts';
import { errnoOf } from '../../keys/errors.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { noOpTransaction } from '../../protocol/engine/no-op.ts';
import { EPOCH_PROOF_BYTES_MAX } from '../../protocol/wire/limits.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { isCertificateProblem } from '../shared/http-problems.ts';
import { parseJsonText, readTextFile } from '../shared/input-files.ts';
import { LocalNode } from '../shared/local-apis.ts';
import {
  localUrl,
  nodeArgument,
  ownApiOf,
  readNetwork,
  readNodeConfig,
  sendsOverHttpOption,
} from '../shared/network.ts';
import { answerBytesMax } from '../shared/node-api.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { commandLine, printNotice } from '../shared/output.ts';
import { readSingleToken, requireTokenProtection } from '../shared/token-files.ts';

/** The proofs of this many epochs, in hex, fill at most half of an answer. */
const EPOCHS_IN_RECEIPT_MAX = Math.floor(answerBytesMax / 2 / (2 * EPOCH_PROOF_BYTES_MAX));

/** The fields in use. An answer of another form makes the probe fail. */
type StatusAnswer = { height: number; epoch: number; ready?: unknown; reason?: { message?: string } };
type SubmissionAnswer = { proof?: { receipts?: unknown[] } };

const define = () =>
  new Command('probe')
    .summary('run a health check: liveness, readiness or end-to-end')
    .description(
      'On success, the node on this host is alive, or with --url, a user has just had a transaction ordered through ' +
        'that URL. Containers use the first check as their liveness probe. The exit code is 1 if the check fails.',
    )
    .addArgument(nodeArgument())
    .option('--ready', 'check readiness instead: the node must also have caught up, and be connected to a quorum')
    .option(
      '--url <url>',
      "submit a no-op at the users' URL, and verify its receipt; the argument may then be a genesis file",
    )
    .option('--token-file <file>', 'with --url: a private file that holds a token with the roles submit and read')
    .option('--ca-file <file>', 'with --url: trust only the certificate authorities in this PEM file')
    .addOption(sendsOverHttpOption())
    .addOption(timeoutOption('how long to wait', '10s'))
    .addHelpText(
      'after',
      `
Examples:
  $ synod node probe
  $ synod node probe /etc/synod --ready
  $ synod node probe genesis.json --url https://node.example --token-file probe.token`,
    );

type Options = OptionsOf<typeof define>;

export const probeCommand = () =>
  define().action((node, options) => (options.url === undefined ? probeNode : probeEndToEnd)(node, options));

async function probeNode(node: string | undefined, { ready, timeout, tokenFile, caFile }: Options): Promise<void> {
  if (tokenFile !== undefined) throw usageError('--token-file needs --url');
  if (caFile !== undefined) throw usageError('--ca-file needs --url');
  const config = readNodeConfig(node);
  const api = ownApiOf(config, {}, 'probe');
  if (api === null) throw usageError('this replica serves no probes', 'Set `http` in its config, and restart it.');

  const path = ready ? '/readyz' : '/healthz';
  const url = api.url + path;
  const answer = await api.fetchJsonOrProblem(path, timeout);
  if ('status' in answer && answer.status === 200) return;

  // In both cases the node's event loop has answered. A restart would only stop its votes (HTTP-14, HTTP-19).
  const reportAliveButUnready = (problem: string, remedy: string): void => {
    const sentence = `${url}: the node runs, but ${problem}`;
    if (ready) throw new CommandError({ code: 'probe-failed', sentence, remedy });
    printNotice(`${sentence}. ${remedy}`);
  };
  if (await runsWithoutPort(config, api.url, timeout))
    return reportAliveButUnready('does not listen on this port', '`synod why` says why. The node keeps trying.');
  if ('problem' in answer && answer.problem === 'handshake-refused')
    return reportAliveButUnready(
      'refuses every TLS handshake',
      'Repair the files of `http.tls`; `synod doctor` says what is wrong. The node needs no restart.',
    );

  throw new CommandError({
    code: 'probe-failed',
    sentence: `${url}: ${'problem' in answer ? answer.problem : JSON.stringify(answer.json)}`,
    remedy: commandLine`Read the replica's log, or run: synod why --network ${config.file}`,
  });
}

/** True if the node of this host proves its key in time, and refuses to do so for the port of this URL. */
async function runsWithoutPort(config: NodeConfig, base: string, timeoutMs: number): Promise<boolean> {
  const node = new LocalNode(config, config.genesis, localUrl(config));
  const signal = AbortSignal.timeout(Math.ceil(timeoutMs / 2));
  return (await node.isRunning(signal)) && !(await node.holdsPortOf(base, signal)) && !signal.aborted;
}

async function probeEndToEnd(
  network: string | undefined,
  { url = '', tokenFile, caFile, timeout, allowHttp }: Options,
): Promise<void> {
  if (!/^https?:/.test(url) || !URL.canParse(url)) throw usageError('--url: a URL such as https://node.example');
  const { genesis, epochs, endpoints } = readNetwork({ network, replica: [{ name: null, url }] });
  const localNode = endpoints.find(({ api }) => api?.url === url)?.api?.localNode;

  const urlOfRoute = (route: string) => `${url.replace(/\/+$/, '')}/v1/${route}`;
  const token = tokenFile === undefined ? undefined : readSingleToken(tokenFile, urlOfRoute(''), localNode);
  if (token !== undefined) requireTokenProtection(url, { allowHttp });

  const ca = caFile === undefined ? undefined : readTextFile(caFile, fileBytesMax);
  if (ca?.includes('-----BEGIN ') === false)
    throw usageError(`--ca-file: ${caFile} holds no certificate`, 'Give a file in PEM format.');

  const headers = { 'content-type': 'application/octet-stream', ...(token && { authorization: `Bearer ${token}` }) };
  const signal = AbortSignal.timeout(timeout);
  const requestJson = async <Answer>(route: string, post?: { method: 'POST'; body: Uint8Array }) => {
    const { status, body } = await fetchBounded(urlOfRoute(route), { headers, signal, ca, ...post }, answerBytesMax);
    if (body === null) throw new Error(`the answer of /v1/${route} is too large`);
    const text = Buffer.from(body).toString();
    if (status !== 200) throw new Error(`/v1/${route} answers ${status} ${text}`);
    return parseJsonText(text, `the answer of /v1/${route}`) as Answer;
  };

  try {
    const { height, epoch, ready, reason } = await requestJson<StatusAnswer>('status');
    if (ready !== true) throw new Error(`the node behind it is not ready: ${reason?.message}`);

    // A long history does not fit into the receipt, so it comes as a file that is verified while it arrives (WIRE-54).
    // If that file is missing or invalid, the receipt may still prove its epoch.
    if (epoch > epochs.last.epoch + EPOCHS_IN_RECEIPT_MAX) {
      const { body } = await fetchBounded(urlOfRoute('epochs'), { headers, signal, ca }, epochsFileLimit(epochs));
      if (body !== null) addEpochsFile(epochs, body);
    }

    const transaction = noOpTransaction();
    const route = `transactions?wait=committed&receipts=each&epoch=${epochs.last.epoch}`;
    const { proof } = await requestJson<SubmissionAnswer>(route, { method: 'POST', body: transaction });

    const expected = toHex(native.sha256(transaction));
    const { fields } = verifyReceiptProof(JSON.stringify(proof?.receipts?.[0] ?? {}), { genesis, epochs, expected });
    if (fields.transactionSha256 !== expected) throw invalidProofError('transaction-other');
    if (!(fields.height > height)) throw new Error('the receipt is an old one');
  } catch (error) {
    throw new CommandError({
      code: 'probe-failed',
      sentence: `${url}: ${signal.aborted ? 'no answer in time' : printableUpTo(300)(errorMessageOf(error))}`,
      remedy: isCertificateProblem(errnoOf(error) ?? '')
        ? "Check the certificate's names and dates. For a private CA, give --ca-file."
        : 'Run `synod why`. If the nodes are well, look at the DNS, the proxy and the balancer.',
    });
  }
}
