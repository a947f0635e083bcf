// `synod node probe`: a check with an exit code, for containers and for monitors.
//
// By default the command requests /healthz or /readyz of the node on this host, because an image has no curl.
// With `--url` it is a user instead. No node sees a dead balancer, an expired certificate or a proxy that drops tokens,
// so only such a user can page somebody. The probe believes no status code, which a proxy can invent or cache: it
// verifies the receipt of a no-op, in a block that is newer than its first read. No application sees a no-op.

import { readFileSync } from 'node:fs';
import { Command } from 'commander';
import { fetchBounded } from '../../client/net/fetch-bounded.ts';
import { verifyProof } from '../../client/proofs/verify-proof.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { noOpTransaction } from '../../protocol/engine/no-op.ts';
import { isProofTooLarge, JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { reasonOf } from '../../storage/errors.ts';
import { Complaint, usageError } from '../shared/errors.ts';
import { httpOf, nodeArgument, readNetwork, readNode } from '../shared/network.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { fetchAnswer } from '../shared/replica-http.ts';

const define = () =>
  new Command('probe')
    .summary("check that a node is alive, or that the users' road works")
    .description(
      'Check that the node on this host is alive, as a liveness probe for containers. With --url, check the ' +
        "users' road instead. The exit code is 0 if the check passes, and 1 if not.",
    )
    .addArgument(nodeArgument())
    .option('--ready', 'check readiness instead: the node must also have caught up, and be connected to a quorum')
    .option(
      '--url <url>',
      "submit a no-op at the users' URL, and verify its receipt; the argument may then be a genesis file",
    )
    .option('--token-file <file>', 'with --url: a file that holds a token with the roles submit and read')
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
  define().action((node, options) => (options.url === undefined ? probeNode : probeRoad)(node, options));

async function probeNode(node: string | undefined, { ready, timeout, tokenFile }: Options): Promise<void> {
  if (tokenFile !== undefined) throw usageError('--token-file needs --url');
  const config = readNode(node);
  const base = httpOf(config, 'probe');
  if (base === null) throw usageError('this replica serves no probes', 'Set `http` in its config, and restart it.');
  const url = `${base}/${ready ? 'readyz' : 'healthz'}`;
  const answer = await fetchAnswer(url, timeout);
  if ('status' in answer && answer.status === 200) return;
  throw new Complaint({
    code: 'probe-failed',
    sentence: `${url}: ${'problem' in answer ? answer.problem : JSON.stringify(answer.json)}`,
    remedy: `Read the replica's log, or run: synod why --network ${config.file}`,
  });
}

async function probeRoad(network: string | undefined, { url = '', tokenFile, timeout }: Options): Promise<void> {
  if (!/^https?:/.test(url) || !URL.canParse(url)) throw usageError('--url: a URL such as https://node.example');
  const { document, genesis, epochs } = readNetwork({ network });
  const token = tokenFile && /synod_\S+_[0-9a-f]{64}/.exec(readFileSync(tokenFile, 'utf8'))?.[0];
  if (tokenFile && !token)
    throw usageError(`${tokenFile} holds no token`, 'Save the output of `synod node token create`.');
  const headers = { 'content-type': 'application/octet-stream', ...(token && { authorization: `Bearer ${token}` }) };
  const signal = AbortSignal.timeout(timeout);
  const ask = async (route: string, post?: { method: 'POST'; body: Uint8Array }) => {
    const address = `${url.replace(/\/+$/, '')}/v1/${route}`;
    const { status, body } = await fetchBounded(address, { headers, signal, ...post }, JSON_CHARS_MAX);
    const text = Buffer.from(body ?? []).toString();
    if (body === null || isProofTooLarge(text)) throw new Error(`the answer of /v1/${route} is too large`);
    if (status !== 200) throw new Error(`/v1/${route} answers ${status} ${text}`);
    return JSON.parse(text);
  };
  try {
    const { height, ready, reason } = await ask('status');
    if (ready !== true) throw new Error(`the node behind it is not ready: ${reason?.message}`);
    const transaction = noOpTransaction();
    const { proof } = await ask('transactions?wait=committed&receipts=each', { method: 'POST', body: transaction });
    const known = { transaction, epochs: epochs.proofs, recoveries: genesis.recoveries ?? [] };
    const facts = await verifyProof(JSON.stringify(proof?.receipts?.[0] ?? {}), document, known);
    if (facts.kind !== 'receipt' || !(facts.height > height)) throw new Error('the receipt is an old one');
  } catch (error) {
    throw new Complaint({
      code: 'probe-failed',
      sentence: `${url}: ${signal.aborted ? 'no answer in time' : printableUpTo(300)(reasonOf(error))}`,
      remedy: 'Run `synod why`. If the nodes are well, look at the DNS, the proxy and the balancer.',
    });
  }
}
