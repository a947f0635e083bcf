// Runs the processes of a development network, and waits until they serve.
//
// A member serves if its /readyz says so. On a permissioned chain it must also know the grants, and a driver's RPC must
// show a block. A wait fails at once if the member ends, or if another program has its port. Otherwise the wait ends at
// its time limit, with the member's own reason.

import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import { isAuxiliaryIn } from '../../protocol/base/modes.ts';
import { type ClusterEvents, type ClusterMember, commandOf, describeExit, LocalCluster } from '../shared/cluster.ts';
import { CommandError } from '../shared/errors.ts';
import { describeHttpProblem } from '../shared/http-problems.ts';
import { CLIENT_KEY_FILE, GENESIS_FILE } from '../shared/network-files.ts';
import { fetchGrants } from '../shared/replica-http.ts';
import {
  type DevClient,
  hasDevAccess,
  ISSUER_KEY_FILE,
  listDevClients,
  readDevToken,
  signDevGrant,
} from './dev-access.ts';
import type { DevMember, DevPlan } from './dev-network.ts';
import type { Reaper } from './dev-reaper.ts';
import type { NetworkFacts } from './testing-types.ts';

export const SERVING_TIMEOUT_MS = 60_000;
export const POLL_MS = 50;
export const REQUEST_MS_MAX = 2_000;

const refusalSchema = z.object({ error: z.object({ message: z.string() }) });

/** Returns why a member is not yet as wanted, or null. */
type MemberCheck = (member: DevMember) => Promise<string | null>;

export class DevCluster extends LocalCluster {
  readonly plan: DevPlan;
  readonly #reaper: Reaper | null;
  /** By member: why its latest process will never serve. */
  readonly #failures = new Map<string, CommandError>();
  /** The members whose latest process has logged its start, and so has tried its ports. */
  readonly #started = new Set<string>();
  #isClosed = false;

  constructor(plan: DevPlan, reaper: Reaper | null, events: ClusterEvents = {}) {
    super(plan.members, {
      line: (name, entry, text) => {
        if (entry?.msg === 'started') this.#started.add(name);
        events.line?.(name, entry, text);
      },
      exit: (name, exit) => {
        const reason = describeExit(exit);
        this.#failures.set(name, reason.includes('EADDRINUSE') ? portTakenError(name) : endedError(name, reason));
        this.#informReaper();
        events.exit?.(name, exit);
      },
    });
    this.plan = plan;
    this.#reaper = reaper;
  }

  override start(name: string, member?: ClusterMember): void {
    if (this.#isClosed) throw endedError(name, 'the network is stopped');
    this.#failures.delete(name);
    this.#started.delete(name);
    super.start(name, member);
    this.#informReaper();
  }

  /** Stops all members for good, and ends every wait. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.stopAll();
  }

  /** Waits until all members serve, orders the missing grants, and returns the network's facts. */
  async prepareToServe(timeoutMs: number): Promise<NetworkFacts> {
    const deadline = performance.now() + timeoutMs;
    const { directory, members } = this.plan;
    await Promise.all(members.map((member) => this.awaitServing(member, deadline)));

    if (hasDevAccess(directory))
      for (const client of listDevClients(directory, members[0]!.config)) await this.#grantIfMissing(client, deadline);
    return this.#collectFacts();
  }

  /** `deadline` is a time of `performance.now`. */
  async awaitAnswering(member: DevMember, deadline: number): Promise<void> {
    await this.#awaitMember(member, deadline, async ({ name }) =>
      this.#started.has(name) ? findMissingPortReason(member) : 'it has not started',
    );
  }

  async awaitServing(member: DevMember, deadline: number): Promise<void> {
    await this.awaitAnswering(member, deadline);
    if (!this.hasBlocks(member)) return;

    await this.#awaitMember(member, deadline, findNotReadyReason);
    const { driver } = this.plan;
    await this.#awaitMember(member, deadline, async ({ rpcUrl }) => {
      const showsBlock = rpcUrl === null || (await driver?.setup.heightAt(rpcUrl).catch(() => 0)) !== 0;
      return showsBlock ? null : 'its RPC shows no block';
    });
  }

  /** False for an auxiliary of Cheap Paxos, which serves no users. */
  hasBlocks({ name }: DevMember): boolean {
    return !isAuxiliaryIn(this.plan.genesis.initial, name);
  }

  async #grantIfMissing(client: DevClient, deadline: number): Promise<void> {
    const { directory, genesis } = this.plan;
    const members = this.plan.members.filter((member) => this.hasBlocks(member));
    const findMissingGrant: MemberCheck = async (member) => {
      const lists = await fetchGrants([member], REQUEST_MS_MAX);
      const isGranted = lists?.issuers.some(({ grants }) => grants.some((grant) => grant.client === client.publicKey));
      return isGranted ? null : `it has no grant for ${client.name}`;
    };

    await this.#awaitMember(members[0]!, deadline, async (member) => {
      if ((await findMissingGrant(member)) === null) return null;
      const grant = await signDevGrant(directory, genesis, client, Date.now());
      const answer = await member.api!.postTransaction(grant, REQUEST_MS_MAX);
      return answer?.code === null ? null : `it does not accept a grant: ${answer?.message ?? 'no answer'}`;
    });
    await Promise.all(members.map((member) => this.#awaitMember(member, deadline, findMissingGrant)));
  }

  async #awaitMember(member: DevMember, deadline: number, check: MemberCheck): Promise<void> {
    for (; ; await pause(POLL_MS)) {
      // If the member has ended meanwhile, that is the better explanation.
      const reason = await check(member).catch((error) => Promise.reject(this.#failures.get(member.name) ?? error));
      const failure = this.#failures.get(member.name);
      if (failure !== undefined) throw failure;
      if (reason === null) return;

      if (performance.now() > deadline)
        throw new CommandError({
          code: 'not-ready',
          sentence: `${member.name} does not serve in time: ${reason}`,
          remedy:
            'Remove that cause. On a busy machine, run fewer networks at once, or give `startNetwork` a larger timeoutMs.',
        });
    }
  }

  #collectFacts(): NetworkFacts {
    const { directory, genesis, members } = this.plan;
    const hasAccess = hasDevAccess(directory);
    return {
      directory,
      protocol: genesis.initial.protocol,
      chainId: toHex(genesis.chainId),
      genesisFile: join(directory, GENESIS_FILE),
      token: hasAccess ? readDevToken(directory) : null,
      clientKeyFile: join(directory, CLIENT_KEY_FILE),
      issuerKeyFile: hasAccess ? join(directory, ISSUER_KEY_FILE) : null,
      members: members.map((member) => {
        const { name, api, url, rpcUrl } = member;
        const pid = this.pidOf(name);
        if (pid === undefined) throw this.#failures.get(name);
        return { name, httpUrl: api?.url ?? '', url, rpcUrl, pid, command: commandOf(member) };
      }),
    };
  }

  #informReaper(): void {
    this.#reaper?.setProcesses(this.members.flatMap(({ name }) => this.pidOf(name) ?? []));
  }
}

async function findNotReadyReason({ api }: DevMember): Promise<string | null> {
  if (api === null) return null;
  const answer = await api.fetchJsonOrProblem('/readyz', REQUEST_MS_MAX);
  if ('problem' in answer) return describeHttpProblem(answer.problem);
  if (answer.status === 200) return null;
  return refusalSchema.safeParse(answer.json).data?.error.message ?? `/readyz answers ${answer.status}`;
}

/**
 * Returns null if a member that has started holds its HTTP port.
 * A member runs on without that port (HTTP-19), and then the answers at its URL come from another program.
 * @throws CommandError port-taken
 */
async function findMissingPortReason({ name, api }: DevMember): Promise<string | null> {
  const node = api?.localNode;
  if (api === null || node === undefined) return null;

  const signal = AbortSignal.timeout(REQUEST_MS_MAX);
  const isRunning = await node.isRunning(signal);
  if (isRunning && (await node.holdsPortOf(api.url, signal))) return null;
  if (isRunning && !signal.aborted) throw portTakenError(name);
  return 'it does not answer';
}

const portTakenError = (name: string): CommandError =>
  new CommandError({
    code: 'port-taken',
    sentence: `another program has a port of ${name}`,
    remedy: 'Stop that program, or give a new network another range in SYNOD_PORTS, such as 20000-25000.',
  });

const endedError = (name: string, reason: string): CommandError =>
  new CommandError({
    code: 'replica-ended',
    sentence: `${name} has ended before it served: ${reason}`,
    remedy: 'Remove that cause, and start again.',
  });
