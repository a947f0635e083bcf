// The hosts of the tests that follow the advice: a network with a ledger, an observer, sealed history and backups.
// The site knows what has really happened. The operator's conditions and the judges ask it, and the program cannot.

import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { findNewestBackup } from '../../../cli/node/backup-folder.ts';
import { readNodeConfig } from '../../../cli/shared/network.ts';
import { loadNodeFiles } from '../../../cli/shared/node-files.ts';
import { native } from '../../../crypto/native.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { inspectSignState } from '../../../keys/guard/sign-state-file.ts';
import { forgeBlocks, logDirOf } from '../../../lab/bench/harness/forge.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import { app, DamageNet } from '../chaos/damage-net.ts';
import { eventually } from '../eventually.ts';
import { freePort } from '../hosts/epoch-net.ts';
import { Program } from '../program.ts';

export const OBSERVER = 'observer';
export const TOKEN = 'shop';
const SEGMENT_BYTES = 4_000;
/** One more than a checkpoint interval, because only the blocks below a checkpoint are sealed. */
const PAYMENTS_PER_ROUND = 17;

const AS_USER = ['unshare', '--map-user=1000', '--map-group=1000'] as const;
const WITH_MOUNTS = ['unshare', '--map-root-user', '--mount'] as const;
const MOUNT_READ_ONLY = 'mount --bind -o ro "$0" "$0" && exec "$@"';

/** The value of tap's option `skip` for a test that makes files read-only. */
export const lacksNamespaces = [AS_USER, WITH_MOUNTS].some(
  ([command, ...options]) => spawnSync(command, [...options, 'true']).status !== 0,
)
  ? 'needs user namespaces'
  : false;

/** What a case has done to the site. Each case begins with `noFacts()`. */
export interface Facts {
  /** The damaged files, as `NODE/PATH`. */
  readonly harmed: Set<string>;
  /** The members whose votes no file has any more. */
  readonly amnesic: Set<string>;
  /** The nodes whose processes run as a user without privileges. */
  readonly unprivileged: Set<string>;
  /** For a node, the path that its processes see on a read-only mount. */
  readonly readOnlyMounts: Map<string, string>;
  isMoved?: true;
  isQuorumLost?: true;
  /** Where the lost blocks still exist, if no node has them. */
  onlyCopy?: 'backup' | 'none';
}

export const noFacts = (): Facts => ({
  harmed: new Set(),
  amnesic: new Set(),
  unprivileged: new Set(),
  readOnlyMounts: new Map(),
});

export class Site extends DamageNet {
  facts = noFacts();
  /** The header of each block that has acknowledged a payment, by its height. */
  readonly acknowledged = new Map<number, string>();
  readonly tokens = new Map<string, string>();
  /** All members, without the observer. */
  members: readonly string[] = [];
  /** The nodes whose files are harmed, and which scrub quickly. */
  patients: readonly string[] = [];
  /** Under PBFT, a log with another history of the same chain. */
  readonly rehearsalLog = logDirOf(join(this.dir, 'rehearsal'), 'node-0');
  /** The value of SYNOD_PASSPHRASE on all hosts. */
  passphrase: string | undefined;
  /** Writes into the test's output. */
  readonly note: (text: string) => void;
  #auxiliary: string | undefined;

  constructor(t: Test) {
    super(t, { allowsExits: true });
    this.note = (text) => t.comment(text);
  }

  override start = (name: string): void => void this.launch(name, this.usualStart(name));

  usualStart = (name: string): string[] => ['start', this.path(name), ...(name === OBSERVER ? ['--observe'] : [])];

  /** Runs `synod` on the host of this node. A process that `start` begins becomes the node's process. */
  launch(name: string, args: readonly string[]): Program {
    const mount = this.facts.readOnlyMounts.get(name);
    const asUser = this.facts.unprivileged.has(name) ? AS_USER : [];
    const through = mount === undefined ? asUser : [...WITH_MOUNTS, 'sh', '-c', MOUNT_READ_ONLY, mount];
    const env = { SYNOD_NETWORK: this.path(name), SYNOD_PASSPHRASE: this.passphrase };
    const program = new Program(args, { through, cwd: this.dir, env });
    if (args[0] === 'start') this.nodes.set(name, program);
    return program;
  }

  isRunning = (name: string): boolean => this.nodes.get(name)?.isRunning === true;

  /** True for the member of Cheap Paxos that keeps no blocks, and runs no application. */
  isAuxiliary = (name: string): boolean => name === this.#auxiliary;

  backupsOf = (name: string): string => join(this.dir, 'backups', name);

  newestBackupOf = (name: string): string => findNewestBackup(this.backupsOf(name));

  /** The copy of a node's folder from before the last epoch change. */
  olderCopyOf = (name: string): string => join(this.dir, 'older', name);

  backupCommand = (name: string): string => `synod backup ${this.path(name)} --out ${this.backupsOf(name)} --keep 99`;

  backUp = (name: string) => this.ok(...this.backupCommand(name).split(' ').slice(1));

  /** Founds the network, and gives it a past: two epochs, segments, tokens, older copies and backups. */
  async open(protocol: string, patients: readonly string[]): Promise<void> {
    await this.writeFiles(protocol, true, patients);
    this.members = this.names;
    this.patients = patients;
    if (protocol === 'cheap-paxos') this.#auxiliary = this.members.at(-1);
    if (protocol === 'pbft') {
      cpSync(this.path('.'), join(this.dir, 'rehearsal'), { recursive: true });
      await forgeBlocks(join(this.dir, 'rehearsal'), { blocks: 5, transactionBytes: 10 });
    }
    await this.#addObserver();

    for (const name of patients) await this.createToken(name);
    await this.up();
    await this.#passCheckpoint();
    for (const name of patients) {
      await this.seal(name);
      cpSync(this.path(name), this.olderCopyOf(name), { recursive: true });
    }

    await this.up([...patients]);
    await this.changeEpoch();
    await this.#passCheckpoint();
    for (const name of patients) await this.backUp(name);
  }

  async changeEpoch(): Promise<void> {
    const operators = this.members.map((name) => `net/operators/${name}.key`);
    const timeout = `viewTimeoutMs=${1_001 + (await this.status('node-0'))!.epoch}`;
    await this.submit('node-0', await this.change('node-0', operators, ['change', 'param', 'set', timeout]));
    const { epoch } = (await this.status('node-0'))!;
    await this.inEpoch(epoch, this.members);
  }

  awaitDamage = (name: string) =>
    eventually(`${name} finds the damage`, async () => (await this.damage(name))?.some(({ isHealed }) => !isHealed));

  async #addObserver(): Promise<void> {
    const settings = [`member=${OBSERVER}`, `app=${app}`, 'scrub={"percent":50,"pauseSeconds":1}'];
    const port = await freePort();
    const options = ['--init', '--unencrypted', '--port', `${port}`, ...settings.flatMap((each) => ['--set', each])];
    await this.ok('observe', 'net/genesis.json', this.path(OBSERVER), ...options);

    const { api } = this;
    this.api = (name) => (name === OBSERVER ? `http://127.0.0.1:${port}` : api(name));
    this.names = [...this.members, OBSERVER];
  }

  async #passCheckpoint(): Promise<void> {
    for (let i = 0; i < PAYMENTS_PER_ROUND; i++) await this.payAndRecord('node-0');
    await this.isClose(OBSERVER, 'node-0');
  }

  /** Stops the node, and seals its old blocks into small segments. A running node would wait for 8 MiB. */
  async seal(name: string): Promise<void> {
    await this.kill([name]);
    const { config, genesis, keys } = await loadNodeFiles(this.path(name));
    const { floor } = (await inspectSignState(keys[0]!.signState, keys[0]!.owner))!;
    const chain = { sha256: native.sha256, chainId: genesis.chainId, floor: floor.sequence > 0 ? floor : null };
    const options = { ...chain, retainBlocks: 'all', segmentBytes: SEGMENT_BYTES } as const;

    const { log } = await openLogStore(await openStore(config.logDir), options);
    await log.seal();
    await log.close();
  }

  override async whole(names = this.names): Promise<void> {
    for (const name of names) await eventually(`${name} is ready`, async () => (await this.status(name))?.ready);
  }

  async createToken(name: string): Promise<void> {
    if (existsSync(this.path(name, 'data/tokens', TOKEN)))
      await this.ok('node', 'token', 'revoke', TOKEN, this.path(name));
    const { stdout } = await this.ok('node', 'token', 'create', TOKEN, this.path(name), '--role', 'read');
    this.tokens.set(name, /synod_\S+/.exec(stdout)![0]);
  }

  /** True also for a node that never had a token. */
  acceptsToken(name: string): boolean {
    if (!this.tokens.has(name)) return true;
    // Reading is open on this chain, so no request would show that the token is gone.
    return new TokenStore(this.path(name, 'data')).authenticate(this.tokens.get(name)!) !== null;
  }

  /** Returns undefined if the node does not serve that block. */
  async headerAt(name: string, height: number): Promise<string | undefined> {
    const { status, text } = await this.get(name, `/v1/blocks/${height}`);
    return status === 200 ? JSON.stringify(JSON.parse(text).header) : undefined;
  }

  async payAndRecord(name: string) {
    const paid = await this.pay(name);
    this.acknowledged.set(paid.height, await eventually('the block is served', () => this.headerAt(name, paid.height)));
    return paid;
  }

  /** Has the users accept the recoveries that this node has accepted. */
  publishRecoveries(name: string): void {
    const hashes = readFileSync(this.path(name, 'recoveries'), 'utf8').trim().split('\n');
    this.recoveries = hashes.map((hash) => Buffer.from(hash, 'hex'));
  }

  keyFileOf = (name: string): string => readNodeConfig(this.path(name)).key;
}
