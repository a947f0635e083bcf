// The parties, the issuer and the customers, and the procedures that they go through together.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import type { Random } from '../../../lab/sim/random.ts';
import { eventually } from '../eventually.ts';
import { laptop, type Said, type Shell, type Site } from './machines.ts';
import { pages } from './pages.ts';
import { Party, type Software } from './party.ts';
import type { Release } from './releases.ts';
import { Balancer, Prometheus } from './services.ts';
import { type Account, Shop } from './shop.ts';
import { User } from './user.ts';
import { Witness } from './witness.ts';

export const FOUNDERS = ['north', 'south', 'east', 'west'];
const USERS = ['alice', 'bella', 'carol'];

/** Returns the first key or hash that a command has printed. */
export const hexIn = ({ stdout }: Said): string => /\b[0-9a-f]{64}\b/.exec(stdout)![0];

/** Does the work at all these parties at the same time. */
export async function everywhere(parties: readonly Party[], work: (party: Party) => Promise<unknown>): Promise<void> {
  // After a failure, no work may go on beside the cleanup.
  for (const end of await Promise.allSettled(parties.map(work))) if (end.status === 'rejected') throw end.reason;
}

async function shareTokens(from: Shell, fromFolder: string, to: Shell, toFolder = '.'): Promise<void> {
  await from.run(pages.tokens('synod node token export > tokens.json', { '>': `${fromFolder} >` }));
  from.send('tokens.json', to);
  await to.run(pages.tokens('synod node token import < tokens.json', { '<': `${toFolder} <` }));
}

export class Consortium {
  readonly site: Site;
  readonly random: Random;
  members: Party[];
  /** The issuer's laptop. It also keeps the public files, and the shop's key. */
  readonly issuer: Shell;
  readonly shop: Shop;
  readonly users: User[] = [];
  readonly witness: Witness;
  readonly prometheus: Prometheus;
  /** An intruder runs this member, so its own answers count for nothing. */
  faulty: Party | null = null;
  /** New hosts get this release, and this version of the ledger. */
  software: Software;
  /** The published hashes of all recoveries. */
  readonly recoveries: string[] = [];
  /** For each machine, the number of recoveries that it has been told. */
  readonly #told = new Map<Shell, number>();
  readonly #balancer: Balancer;
  #monitorToken = '';
  #isOpen = false;
  #addresses = 0;

  constructor(site: Site, random: Random, release: Release) {
    this.site = site;
    this.random = random;
    this.witness = new Witness(site);
    this.shop = new Shop(this.witness);
    this.prometheus = new Prometheus(site);
    this.#balancer = new Balancer(site);
    this.software = { release, ledger: 1 };
    this.members = FOUNDERS.map((name) => new Party(site, name, release));
    this.issuer = laptop(site, 'issuer', release.folder, 'the issuer');
  }

  get quorum(): number {
    const n = this.members.length;
    return Math.ceil((n + Math.floor((n - 1) / 3) + 1) / 2);
  }

  /** Returns the last part of an address that no host has had. */
  newAddress(): number {
    return ++this.#addresses;
  }

  /** Draws a member. */
  anyone(...except: Party[]): Party {
    return this.random.pick(this.members.filter((member) => !except.includes(member)));
  }

  /** Draws a quorum of the members. */
  signers(): Party[] {
    return this.random.shuffled(this.members).slice(0, this.quorum);
  }

  /** Gives a new machine the genesis document, and the published recoveries. */
  async introduce(to: Shell): Promise<void> {
    this.issuer.send('genesis.json', to);
    await this.tellRecoveries(to);
  }

  /** Has a machine accept the published recoveries that it has not been told yet. */
  async tellRecoveries(to: Shell): Promise<void> {
    for (const HASH of this.recoveries.slice(this.#told.get(to)))
      await to.run(pages.recover('synod recover accept HASH --network genesis.json', { HASH }));
    this.#told.set(to, this.recoveries.length);
  }

  /** Carries a member's epoch proofs to a laptop, as the file `epochs`. */
  async #bringEpochs(from: Party, to: Shell): Promise<void> {
    await this.tellRecoveries(to);
    pages.change('curl http://REPLICA/v1/epochs');
    await to.write('epochs', await eventually('the epochs are served', () => from.get('/v1/epochs')));
  }

  /** Carries a change from the author's host through the laptops of a quorum of operators, and back. */
  async sign(author: Party, file: string): Promise<void> {
    const sign = pages.change('synod change sign larger.json --key operator.key', { 'larger.json': file });
    const offline = pages.change('--network genesis.json --epochs FILE', { FILE: 'epochs' });
    let holder = author.shell;
    for (const { laptop } of this.signers()) {
      holder.send(file, laptop);
      await this.#bringEpochs(author, laptop);
      await laptop.run(`${sign} ${offline}`);
      holder = laptop;
    }
    holder.send(file, author.shell);
  }

  async submit(author: Party, file: string): Promise<void> {
    await author.shell.run(pages.change('synod change submit signed.json', { 'signed.json': file }));
    await author.shell.quietly(`rm ${file}`);
    // The loss of all hosts would undo a change that no backup has, and later days rely on this one.
    if (this.#isOpen) author.backedUpTo = null;
  }

  /** Writes a change with a command that ends in `--out FILE`, has it signed, and submits it. */
  async change(author: Party, command: string): Promise<void> {
    const file = /--out (\S+)/.exec(command)![1]!;
    await author.shell.run(command);
    await this.sign(author, file);
    await this.submit(author, file);
  }

  async grant(client: string, name: string, at: Party, options = ''): Promise<void> {
    const said = await this.attemptGrant(client, at, `${pages.access('--name')} ${name} ${options}`);
    assert(said.ok, said.text);
  }

  /** The issuer signs a grant offline, and a member submits it. */
  async attemptGrant(client: string, at: Party, options: string): Promise<Said> {
    const add = pages.access('synod grant add CLIENT --key issuer.key --network genesis.json --out grant.json', {
      CLIENT: client,
    });
    // Only after a recovery does the issuer need more than the genesis document.
    const epochs = this.recoveries.length > 0 ? `${pages.access('--epochs')} epochs` : '';
    if (epochs) await this.#bringEpochs(at, this.issuer);
    await this.issuer.quietly('rm -f grant.json');
    await this.issuer.run(`${add} ${epochs} ${options}`);
    this.issuer.send('grant.json', at.shell);
    return at.shell.attempt(pages.access('synod grant submit grant.json'));
  }

  /** Carries the folder `data` of the newest backup of any member to a machine. */
  sendNewestData(to: Shell, as: string): void {
    const all = this.members.flatMap(({ laptop }) =>
      readdirSync(laptop.path('backups')).map((name) => {
        const data = `backups/${name}/data`;
        return { laptop, data, height: JSON.parse(laptop.read(`${data}/backup.json`)).log.to };
      }),
    );
    const { laptop, data } = all.reduce((newest, each) => (each.height > newest.height ? each : newest));
    laptop.send(data, to, as);
  }

  /** Connects the shop, which knows only the genesis document, its key, the founders' addresses and the recoveries. */
  connectShop(): Promise<void> {
    const founders = this.members.filter(({ name }) => FOUNDERS.includes(name));
    return this.shop.connect({
      genesis: readFileSync(this.issuer.path('genesis.json')),
      key: this.issuer.read('shop.key'),
      replicas: founders.map(({ name, address }) => ({ name, url: address })),
      recoveries: this.recoveries,
    });
  }

  /** Gives the customers their rights, and starts HAProxy and Prometheus. The first timers run on a quiet chain. */
  async admitUsers(): Promise<void> {
    const { witness, users, shop } = this;
    const at = this.anyone();
    const genesis = readFileSync(this.issuer.path('genesis.json'));
    await this.grant(hexIn(await this.issuer.run('synod keys generate shop.key --unencrypted')), 'shop', at);
    for (const name of USERS) {
      const { token, clientKey } = await this.#createToken(at, name, 'submit,read');
      await this.grant(clientKey, name, at);
      users.push(new User(name, witness, { genesis, url: this.#balancer.url, token }));
    }
    this.#monitorToken = (await this.#createToken(at, 'monitor', 'metrics,read')).token;
    // The folder of one more node, which outlasts the fires, so that the users can keep their tokens.
    await this.issuer.quietly('mkdir -p spare/data');
    at.shell.send('config.json', this.issuer, 'spare/config.json');
    await shareTokens(at.shell, '.', this.issuer, 'spare');
    await this.enlist(...this.members);
    await Promise.all(users.map((user) => user.awaitTimer()));
    this.prometheus.start(this.software.release, this.#monitorToken);
    await this.connectShop();
    shop.open();
  }

  /** Starts the users and the witness. They cost much processor time, so the network ages without them. */
  async open(): Promise<void> {
    this.#isOpen = true;
    this.witness.open(() => this.members.filter((member) => member !== this.faulty), this.prometheus);
    for (const user of this.users) user.open();
    await this.isServed();
    await this.prometheus.check(this.members);
  }

  async #createToken({ shell }: Party, name: string, roles: string): Promise<{ token: string; clientKey: string }> {
    const create = pages.serve('synod node token create shop --role submit,read', { shop: name, 'submit,read': roles });
    const { stdout } = await shell.run(`${create} --json`);
    return JSON.parse(stdout);
  }

  /** Gives these new hosts the shared tokens. The balancer and Prometheus get the addresses of all members. */
  async enlist(...parties: Party[]): Promise<void> {
    for (const party of parties) party.token = this.#monitorToken;
    for (const { shell } of parties) await shareTokens(this.issuer, 'spare', shell);
    this.prometheus.follow(this.members);
    await this.#balancer.follow(this.members);
  }

  /** Waits until the shop and every user have been served anew. */
  async isServed(): Promise<void> {
    await Promise.all([this.shop, ...this.users].map((customer) => customer.isServed()));
  }

  /** Waits until a member in trouble fails `/readyz`, and the others serve everybody. */
  async isServedWithout(member: Party): Promise<void> {
    await eventually(`${member.name} is unready`, async () => (await member.get('/readyz')) === null, {
      pauseMs: 1_000,
    });
    await this.isServed();
    await this.witness.looks(3);
  }

  /** At the customers' pace, the blocks that end a quarantine take half a minute. There are at most 33 of them. */
  async shortenQuarantine(member: Party): Promise<void> {
    await this.hearsWhy(member, /quarantine/);
    await this.shop.growChain(33);
  }

  async close(): Promise<void> {
    await Promise.all([this.witness, this.shop, ...this.users].map((each) => each.close()));
  }

  /**
   * Waits until `synod why` names such a cause at a member, or none. The cheaper `/v1/health-status` is asked first.
   */
  async hearsWhy(at: Party, cause: RegExp | 'healthy'): Promise<void> {
    const look = async () => {
      const verdict = `${await at.get('/v1/health-status')}`;
      if (!(cause === 'healthy' ? /"level":"well"/ : cause).test(verdict)) return false;
      const { ok, text } = await at.shell.attempt(pages.recover('synod why'));
      return cause === 'healthy' ? ok : !ok && cause.test(text);
    };
    await eventually(`${at.name} hears ${cause}`, look, { pauseMs: 2_000 });
  }

  async isHealthy(): Promise<void> {
    await everywhere(this.members, (member) => member.isReady());
    await this.hearsWhy(this.anyone(), 'healthy');
  }

  verifyAccountProof(): Promise<Account | undefined> {
    return this.shop.proven(
      this.members.map(({ api }) => api),
      this.shop.height,
    );
  }

  /** Shows what an operator would look at after a failure. */
  async showTrouble(): Promise<void> {
    for (const { root, synod } of this.site.hosts) {
      await root.attempt('journalctl --no-pager -o cat -n 30 | cut -c 1-500');
      await synod.attempt('synod why');
    }
  }
}
