// Connects the parts of a running node to its health checks (../inspect/why/checks.ts). Each source is read once a
// second. To give a check a new fact, add the fact to `NodeFacts`, and a source here.

import { basename } from 'node:path';
import { toHex } from '../../crypto/bytes.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { addressOfRole, isExemptFromTls } from '../access/roles.ts';
import { TokenStore } from '../access/tokens.ts';
import type { NodeConfig } from '../config.ts';
import type { CertificateWatcher } from '../http/certificate.ts';
import type { HttpApi } from '../http/http-api.ts';
import type { TlsFiles } from '../http/key-pair.ts';
import type { UnboundPort } from '../http/port-binder.ts';
import { SelfRequest } from '../http/self-request.ts';
import { type NodeFacts, RECENT_MS } from '../inspect/why/checks.ts';
import type { ReplicaPort } from '../ports.ts';
import { hostTime } from '../shared/quorum-clock.ts';
import { createGrowthMeter, type FactSource } from '../telemetry/health-monitor.ts';
import type { Reporter } from '../telemetry/reporter.ts';
import { readBackupNote } from './backup-note.ts';
import type { DiskWatch } from './disk.ts';
import { findExpiries } from './expiries.ts';
import type { NodeContext } from './node-context.ts';
import type { Scrubber } from './scrubber.ts';

/** A new member has this long for its first backup. */
const FIRST_BACKUP_SECONDS = 3_600;

interface HostParts {
  readonly reporter: Reporter;
  readonly replica: ReplicaPort;
  readonly disk: DiskWatch;
  readonly scrubber: Scrubber;
  /** The key with which this node reads from others. */
  readonly nodeKey: () => SecretKey;
}

/** `context` must have the config of the file, whose `clients` lack the commands' key. */
export function addHostFacts({ config, metrics }: NodeContext, parts: HostParts): void {
  const { reporter, replica, disk, scrubber } = parts;
  const { health } = reporter;
  health.addSource('its disk', () => ({ isDiskLow: disk.isLow, ...scrubber.ages }));
  health.addSource('its last backup', () => {
    const ageMs = readBackupAgeMs(config, replica);
    metrics.gauge('synod_backup_age_ms', ageMs);
    return Number.isFinite(ageMs) || process.uptime() > FIRST_BACKUP_SECONDS ? { backupAgeMs: ageMs } : {};
  });
  health.addSource('its expiry dates', createExpirySource(config, parts));
  health.addSource('its readers', () => ({
    laggingReaders: metrics.collectReaderLags().flatMap(({ token, isLagging }) => (isLagging ? token : [])),
  }));
  health.addSource('its tokens', createOwnUsersSource(config, reporter));

  const countRestarts = createGrowthMeter(RECENT_MS.appRestarts);
  const countViewChanges = createGrowthMeter(RECENT_MS.viewChanges);
  const countShutdowns = createGrowthMeter(RECENT_MS.viewChanges);
  health.addSource('its counters', () => {
    const now = performance.now();
    return {
      appRestarts: countRestarts(metrics.totalOf('synod_app_restarts_total'), now),
      viewChanges: countViewChanges(replica.explain().viewChanges, now),
      peerShutdowns: countShutdowns(metrics.totalOf('synod_transport_shutdowns_total'), now),
    };
  });
}

/** Returns a source that gives no fact, but tells the judge which tokens of users this node has. */
function createOwnUsersSource({ dataDir }: NodeConfig, { service }: Reporter): FactSource {
  const tokens = new TokenStore(dataDir);
  return () => {
    const ofUsers = tokens.listNames().flatMap((name) => {
      const record = tokens.readRecord(name);
      const isOfUser = record?.roles.some((role) => role === 'read' || role === 'submit') ?? true;
      return isOfUser ? [[name, JSON.stringify(record)] as const] : [];
    });
    service.judge.updateTokens(new Map(ofUsers));
    return {};
  };
}

/** An observer needs no backup until it has had one. */
function readBackupAgeMs(config: NodeConfig, { self, document }: ReplicaPort): number {
  const note = readBackupNote(config);
  if (note !== null) return Math.abs(hostTime() - note.at);
  return self < document.members.length ? Number.POSITIVE_INFINITY : 0;
}

function createExpirySource({ dataDir, clients, member }: NodeConfig, { replica, nodeKey }: HostParts): FactSource {
  const store = new TokenStore(dataDir);
  const ofClients = Object.entries(clients).map(([name, key]) => [`client ${name}`, key] as const);
  return () => {
    const tokens = store.listNewest();
    // A member needs no grant, but may still have the one with which it caught up.
    const isMember = replica.self < replica.document.members.length;
    const keys = isMember ? ofClients : [...ofClients, [`node ${member}`, toHex(nodeKey().publicKey)] as const];
    return { expiries: findExpiries({ tokens, keys, grants: replica.grants() }, hostTime()) };
  };
}

interface HttpParts {
  readonly reporter: Reporter;
  readonly http: NonNullable<NodeConfig['http']>;
  readonly api: HttpApi;
  readonly certificate: CertificateWatcher | undefined;
}

/** Adds the ports and the certificate of the node with this name. */
export function addHttpFacts(name: string, { reporter, http: { tls }, api, certificate }: HttpParts): void {
  reporter.health.addSource('its ports', () => ({
    unboundPorts: api.ports.unbound.map((port) => describeUnboundPort(name, port)),
  }));
  if (certificate && tls)
    reporter.health.addSource('its certificate', () => ({ certificate: certificateFactsOf(certificate, tls) }));
}

function describeUnboundPort(name: string, { port, serves, error, isForUsers }: UnboundPort) {
  const roles = [...serves].filter((role) => role !== 'public');
  const subject = `the HTTP port ${port} of ${name} (${roles.join(', ') || 'public'})`;
  const inConfig = 'under `http` in the config, and restart the node';
  if (error === 'EADDRINUSE')
    return {
      words: `another program holds ${subject}`,
      remedy: `stop the program that \`ss -ltnp sport = :${port}\` shows, and the node takes the port; or change the port ${inConfig}`,
      isForUsers,
    };
  return {
    words: `${subject} cannot be bound: ${error}`,
    remedy: `give this host the port's address, and the node binds it; or set an address of this host and a port from 1024 ${inConfig}`,
    isForUsers,
  };
}

/** `token` is the node's own. The node must hold its ports for users, or another program would get that token. */
export function startSelfRequest({ resources }: NodeContext, parts: HttpParts, token: string): void {
  const { reporter, http, api, certificate } = parts;
  const role = (['read', 'submit'] as const).find((each) => http.roles?.[each]?.access !== 'off');
  if (role === undefined) return;

  const address = addressOfRole(http, role);
  const host = address.host === '0.0.0.0' || address.host === '::' ? '127.0.0.1' : address.host;
  const selfRequest = resources.closeOnExit(
    new SelfRequest({
      host,
      port: address.port || api.port,
      // A port that only takes submissions still serves the public routes.
      path: role === 'read' ? '/v1/status' : '/v1/genesis',
      token,
      tlsOptions: certificate && !isExemptFromTls(http, address) ? () => certificate.clientOptions : undefined,
      wasCrowdedSince: (time) => api.wasCrowdedSince(time, host === 'localhost' ? '127.0.0.1' : host),
    }),
  );
  reporter.health.addSource('its HTTP API', () => ({ selfRequest: selfRequest.failure }));
}

/** Every reader may see the checks, so their sentences name the files without their folders. */
function certificateFactsOf({ facts }: CertificateWatcher, { certFile, keyFile }: TlsFiles): NodeFacts['certificate'] {
  const withoutFolders = <Finding extends { readonly words: string }>(finding: Finding): Finding => ({
    ...finding,
    words: finding.words.replaceAll(certFile, basename(certFile)).replaceAll(keyFile, basename(keyFile)),
  });
  return { problem: facts.problem && withoutFolders(facts.problem), warnings: facts.warnings.map(withoutFolders) };
}
