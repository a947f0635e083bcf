// Hosts in Linux network namespaces, joined by a bridge in one more. The machine's own network is not touched.

import { type ChildProcess, execFileSync, spawnSync } from 'node:child_process';
import { Program } from '../program.ts';

export interface Namespaces {
  /** Returns the command that runs a program on the host 10.0.0.(index + 1). */
  through(index: number): string[];
  /** Drops all packets from and to this host. No side gets an error or a reset. */
  cutOff(index: number): void;
  /** Drops the packets between two hosts in the same way. Only one pair can be separated at a time. */
  separate(one: number, other: number): void;
  /** Ends both kinds of cut for this host. */
  reconnect(index: number): void;
  close(): void;
}

const enter = ({ pid }: ChildProcess) => ['nsenter', '-t', String(pid), '-U', '-n', '--preserve-credentials'];
const bridge = 'link add name hub up type bridge';

/** Returns null if this system or this user cannot make namespaces. */
export async function namespaces(count: number): Promise<Namespaces | null> {
  const probe = `nsenter -V && ip ${bridge} && ip link add name one type veth peer name two`;
  if (spawnSync('unshare', ['-rn', 'sh', '-c', probe]).status !== 0) return null;
  const ip = (at: ChildProcess, ...lines: string[]) =>
    execFileSync('nsenter', [...enter(at).slice(1), 'ip', '-batch', '-'], { input: `${lines.join('\n')}\n` });
  const hub = await hold(['unshare', '-rn']);
  ip(hub, bridge);
  const hosts: ChildProcess[] = [];
  for (let i = 1; i <= count; i++) {
    const host = await hold([...enter(hub), 'unshare', '-n']);
    hosts.push(host);
    ip(hub, `link add name to${i} type veth peer name eth0 netns ${host.pid}`, `link set to${i} master hub up`);
    ip(host, `address add 10.0.0.${i}/24 dev eth0`, 'link set eth0 up', 'link set lo up');
  }
  return {
    through: (index) => enter(hosts[index]!),
    cutOff: (index) => void ip(hub, `link set to${index + 1} nomaster`),
    // A bridge passes nothing from one isolated port to another.
    separate: (...pair) =>
      void ip(hub, ...pair.map((index) => `link set to${index + 1} type bridge_slave isolated on`)),
    reconnect(index) {
      ip(hub, `link set to${index + 1} master hub`, `link set to${index + 1} type bridge_slave isolated off`);
    },
    close() {
      for (const holder of [hub, ...hosts]) holder.kill();
    },
  };
}

/** Starts a process that keeps a namespace alive. The process reads from the test, so both end together. */
async function hold(through: readonly string[]): Promise<ChildProcess> {
  const holder = new Program(['-c', 'echo entered; exec cat'], { executable: 'sh', through, input: null });
  await holder.printed('entered');
  return holder.child;
}
