// `synod probe`: a health check for containers, whose images have no HTTP client.

import { Command } from 'commander';
import { loadConfig } from '../../daemon/config.ts';
import { Complaint, orComplain, usageError } from '../shared/errors.ts';
import { httpOf } from '../shared/network.ts';
import { fetchAnswer } from '../shared/replica-http.ts';

const timeoutMs = 10_000;

export function probeCommand(): Command {
  return new Command('probe')
    .description('exit with 0 if the replica on this host is alive, and with 1 if not')
    .argument('<config>', 'its config.json')
    .option('--ready', 'also require that it has caught up and reaches a quorum')
    .addHelpText('after', '\nExamples:\n  $ synod probe config.json\n  $ synod probe config.json --ready')
    .action(probe);
}

async function probe(file: string, { ready }: { readonly ready?: true }): Promise<void> {
  const base = httpOf(orComplain(loadConfig(file)), 'ws://127.0.0.1', 'probe');
  if (base === null) throw usageError('this replica serves no probes', 'Set `http` in its config, and restart it.');
  const url = `${base}/${ready ? 'readyz' : 'healthz'}`;
  const answer = await fetchAnswer(url, timeoutMs);
  if ('status' in answer && answer.status === 200) return;
  throw new Complaint({
    code: 'probe-failed',
    sentence: `${url}: ${'problem' in answer ? answer.problem : JSON.stringify(answer.json)}`,
    remedy: `Read the replica's log, or run: synod why --config ${file}`,
  });
}
