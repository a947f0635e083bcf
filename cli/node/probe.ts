// `synod probe`: a liveness or readiness check for containers, whose images have no curl.
//
// The command finds the HTTP port in the node's config, and requests /healthz, or /readyz with `--ready`. It exits with
// 0 only for the status 200.

import { Command } from 'commander';
import { Complaint, usageError } from '../shared/errors.ts';
import { httpOf, nodeArgument, readNode } from '../shared/network.ts';
import { fetchAnswer } from '../shared/replica-http.ts';

const timeoutMs = 10_000;

export function probeCommand() {
  return new Command('probe')
    .summary('check that the node on this host is alive, for containers')
    .description(
      'Check that the node on this host is alive, as a liveness probe for containers. The exit code is 0 if the ' +
        'node is alive, and 1 if not.',
    )
    .addArgument(nodeArgument())
    .option('--ready', 'check readiness instead: the node must also have caught up, and be connected to a quorum')
    .addHelpText('after', '\nExamples:\n  $ synod probe\n  $ synod probe /etc/synod --ready')
    .action(probe);
}

async function probe(node: string | undefined, { ready }: { readonly ready?: true }): Promise<void> {
  const config = readNode(node);
  const base = httpOf(config, 'probe');
  if (base === null) throw usageError('this replica serves no probes', 'Set `http` in its config, and restart it.');
  const url = `${base}/${ready ? 'readyz' : 'healthz'}`;
  const answer = await fetchAnswer(url, timeoutMs);
  if ('status' in answer && answer.status === 200) return;
  throw new Complaint({
    code: 'probe-failed',
    sentence: `${url}: ${'problem' in answer ? answer.problem : JSON.stringify(answer.json)}`,
    remedy: `Read the replica's log, or run: synod why --network ${config.file}`,
  });
}
