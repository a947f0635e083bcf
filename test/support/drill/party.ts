// One party of the consortium: its host, its operator's laptop, and the small chores that many procedures share.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../eventually.ts';
import { Host, laptop, type Shell, type Site } from './machines.ts';
import { pages } from './pages.ts';
import type { Release } from './releases.ts';

export const RETAINED_BLOCKS = 64;
/** Every config has these fields. */
export const SETTINGS = {
  retainBlocks: RETAINED_BLOCKS,
};

/** Returns the options that give a new node these fields, and an HTTP API that the users can reach. */
export function configOptions(): string {
  const fields = Object.entries(SETTINGS).map(([FIELD, value]) =>
    pages.found('--set FIELD=VALUE', { FIELD, VALUE: `'${JSON.stringify(value)}'` }),
  );
  return `${pages.found('--http')} 0.0.0.0:8000 ${pages.found('--allow-http')} ${fields.join(' ')}`;
}

export interface Software {
  readonly release: Release;
  /** The highest version of the application. */
  readonly ledger: number;
}

/** Returns the application's code, with all versions up to this one. */
export function ledgerCode(highest: number): string {
  const versions = Array.from({ length: highest }, (_, i) => i + 1);
  return readFileSync(projectPath('test/support/drill/ledger.mjs'), 'utf8').replace('[1]', JSON.stringify(versions));
}

/** The fields of `GET /v1/status` that the drill reads. */
interface Status {
  readonly height: number;
  readonly lowest: number;
  readonly node: { readonly version: string };
}

export class Party {
  readonly name: string;
  /** It has the operator's key, and a copy of the backups. */
  readonly laptop: Shell;
  host!: Host;
  /** The height that was acknowledged when the newest backup began. Null if a new key or a change needs a backup. */
  backedUpTo: number | null = null;
  /** The public key of a founder's own issuer. */
  issuerKey: string | null = null;
  /** The drill reads the HTTP API with this token. The party's own commands have none. */
  token = '';
  passphrase: string;
  readonly #site: Site;

  constructor(site: Site, name: string, release: Release) {
    this.#site = site;
    this.name = name;
    this.passphrase = `the replica of ${name}`;
    this.laptop = laptop(site, name, release.folder, this.operatorPassphrase);
  }

  get operatorPassphrase(): string {
    return `the operator of ${this.name}`;
  }

  get shell(): Shell {
    return this.host.synod;
  }

  get address(): string {
    return `ws://${this.host.ip}:7000`;
  }

  get api(): { url: string; token: string } {
    return { url: `http://${this.host.ip}:8000`, token: this.token };
  }

  /** Boots an empty host at 10.0.0.`number`, and brings the application's code there. */
  async boot(number: number, { ledger }: Software): Promise<void> {
    this.host = await Host.boot(this.#site, this.name, number, this.passphrase);
    await this.host.root.write('ledger.js', ledgerCode(ledger));
  }

  /** Boots an empty host, and installs synod. */
  async getHost(number: number, software: Software): Promise<void> {
    await this.boot(number, software);
    await this.install(software.release);
  }

  async installLedger(highest: number): Promise<void> {
    const { root } = this.host;
    await root.write('ledger.js', ledgerCode(highest));
    await root.run(pages.application('install -D -m 0644 ledger.js /srv/ledger/main.js'));
  }

  async install({ folder }: Release): Promise<void> {
    const unpacked = { 'synod-VERSION-linux-x64': `/media/${basename(folder)}` };
    await this.host.root.run(pages.install('sh synod-VERSION-linux-x64/install.sh', unpacked));
  }

  /** Does what `synod start` with these options means on a host with the unit. */
  async start(options = ''): Promise<void> {
    const { root } = this.host;
    if ((await root.quietly('systemctl is-enabled synod')).ok && options === '') {
      await root.run(pages.install('systemctl enable --now synod'));
      return;
    }
    const enable = pages.application('sh /opt/synod/enable.sh --observe ledger.js', { '--observe': options });
    await eventually(`${this.name} runs, and has a backup`, async () => {
      const { ok, text } = await root.attempt(`echo '${this.passphrase}' | ${enable}`);
      // A node that still fetches its state cannot be backed up. The remedy is to run the script again.
      assert(ok || text.includes(pages.install('enable-backup')), text);
      return ok;
    });
  }

  async stop(): Promise<void> {
    await this.host.root.run('systemctl stop synod');
  }

  async restart(): Promise<void> {
    await this.host.root.run(pages.application('systemctl restart synod'));
    await this.isReady();
  }

  async editConfig(fields: object): Promise<void> {
    const config = { ...JSON.parse(this.shell.read('config.json')), ...fields };
    this.#site.tell(`${this.name} sets ${JSON.stringify(fields)} in its config`);
    await this.shell.write('config.json', JSON.stringify(config, null, 2));
  }

  /** Does now what the timer does each day, and takes the backups off the host. */
  async backUp(acknowledged: number): Promise<void> {
    const { root } = this.host;
    await root.run(pages.backUp('systemctl start synod-backup'));
    root.send(pages.backUp('/var/backups/synod'), this.laptop, 'backups');
    this.backedUpTo = acknowledged;
  }

  /** Returns the answer of the HTTP API, or null if there is no good one. */
  async get(path: string): Promise<Buffer | null> {
    const { url, token } = this.api;
    const request = { headers: { authorization: `Bearer ${token}` }, signal: AbortSignal.timeout(15_000) };
    try {
      const answer = await fetch(url + path, request);
      const body = Buffer.from(await answer.arrayBuffer());
      return answer.ok ? body : null;
    } catch {
      return null;
    }
  }

  /** Waits for `/readyz`, and returns the status. Throws if systemd has given the replica up. */
  isReady(): Promise<Status> {
    const look = async () => {
      if (await this.get('/readyz')) return JSON.parse(`${await this.get('/v1/status')}`) as Status | null;
      assert(!(await this.host.root.quietly('systemctl is-failed synod')).ok, `the replica of ${this.name} has failed`);
      return null;
    };
    return eventually(`${this.name} is ready`, look, { pauseMs: 1_000 });
  }
}
