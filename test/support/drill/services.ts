// The stock programs around the network: HAProxy in front of the HTTP APIs, and Prometheus with the release's rules.
// Both run beside the drill, whose network is its own, so their ports are always free.

import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { eventually } from '../eventually.ts';
import { environmentOf, folderOf } from '../ledgers/programs.ts';
import { Program } from '../program.ts';
import { SCRAPE_MS } from './judgement.ts';
import { ENDS_WITH_PARENT, type Site } from './machines.ts';
import { blockOf, pages } from './pages.ts';
import type { Party } from './party.ts';
import type { Release } from './releases.ts';

const targetOf = ({ api }: Party): string => new URL(api.url).host;

/** Returns which program is missing, or false if none is. */
export function whyNoServices(): string | false {
  const missing = ['haproxy', 'prometheus'].find((program) => folderOf(program) === undefined);
  return missing !== undefined && `${missing} is not on the PATH`;
}

function launch(site: Site, program: string, args: readonly string[]): Program {
  const options = { executable: program, through: ['setpriv', ...ENDS_WITH_PARENT], cwd: site.folder };
  const service = new Program(args, { ...options, env: environmentOf(program) });
  service.child.stderr!.on('data', (text: string) => site.tell(`${program}: ${text.trimEnd()}`));
  site.machines.push(service);
  return service;
}

export class Balancer {
  readonly url = `http://${pages.serve('127.0.0.1:8080')}`;
  readonly #site: Site;
  #process: Program | undefined;
  #config = '';

  constructor(site: Site) {
    this.#site = site;
  }

  /** Runs the page's config, with these servers. An earlier process finishes its requests, as in any reload. */
  async follow(nodes: readonly Party[]): Promise<void> {
    const servers = nodes.map((node) =>
      pages.serve('  server north 10.0.0.1:8000', { north: node.name, '10.0.0.1:8000': targetOf(node) }),
    );
    const config = `${blockOf('serve', 'haproxy').replace(/^ +server .*\n/gm, '')}${servers.join('\n')}\n`;
    if (config === this.#config) return;
    this.#config = config;
    writeFileSync(join(this.#site.folder, 'haproxy.cfg'), config);
    const takeOver = this.#process === undefined ? [] : ['-sf', `${this.#process.child.pid}`];
    this.#process = launch(this.#site, 'haproxy', ['-db', '-f', 'haproxy.cfg', ...takeOver]);
    await eventually('HAProxy answers', () => fetch(`${this.url}/healthz`, { method: 'HEAD' }).catch(() => null));
  }
}

const PROMETHEUS = '127.0.0.1:9090';

export class Prometheus {
  readonly #site: Site;
  readonly #targets: string;

  constructor(site: Site) {
    this.#site = site;
    this.#targets = join(site.folder, 'targets.json');
  }

  /** The rules are unchanged, so each alert takes as long as in production. */
  start(release: Release, token: string): void {
    const config = {
      global: { scrape_interval: `${SCRAPE_MS}ms`, evaluation_interval: `${SCRAPE_MS}ms` },
      rule_files: [join(release.folder, 'lib/deploy/prometheus-alerts.yml')],
      scrape_configs: [
        { job_name: 'synod', authorization: { credentials: token }, file_sd_configs: [{ files: [this.#targets] }] },
      ],
    };
    writeFileSync(join(this.#site.folder, 'prometheus.yml'), JSON.stringify(config));
    const files = ['--config.file=prometheus.yml', '--storage.tsdb.path=series'];
    launch(this.#site, 'prometheus', [...files, `--web.listen-address=${PROMETHEUS}`, '--log.level=warn']);
  }

  follow(nodes: readonly Party[]): void {
    writeFileSync(`${this.#targets}.new`, JSON.stringify([{ targets: nodes.map(targetOf) }]));
    renameSync(`${this.#targets}.new`, this.#targets);
  }

  /** Returns the labels of each result, or null without an answer. */
  async query(expression: string): Promise<Record<string, string>[] | null> {
    try {
      const answer = await fetch(`http://${PROMETHEUS}/api/v1/query?query=${encodeURIComponent(expression)}`);
      const { data } = (await answer.json()) as { data: { result: { metric: Record<string, string> }[] } };
      return data.result.map(({ metric }) => metric);
    } catch {
      return null;
    }
  }

  /** Waits until all these nodes are scraped. Returns how many rules are loaded, and how many evaluations failed. */
  async check(nodes: readonly Party[]): Promise<{ rules: number; failures: number }> {
    for (const node of nodes) {
      const isUp = async () => (await this.query(`up{instance="${targetOf(node)}"} == 1`))?.length;
      await eventually(`Prometheus scrapes ${node.name}`, isUp);
    }
    const own = await (await fetch(`http://${PROMETHEUS}/metrics`)).text();
    const figure = (name: string) => Number(new RegExp(`^prometheus_rule_${name}\\{.* (\\d+)$`, 'm').exec(own)?.[1]);
    return { rules: figure('group_rules'), failures: figure('evaluation_failures_total') };
  }
}
