// Connects the parts of a running node to its health checks (../inspect/why/checks.ts). Each source is read once a
// second. To give a check a new fact, add the fact to `NodeFacts`, and a source here.

import { basename } from 'node:path';
import { addressOfRole, isExemptFromTls } from '../access/roles.ts';
import { TokenStore } from '../access/tokens.ts';
import type { NodeConfig } from '../config.ts';
import type { CertificateWatcher } from '../http/certificate.ts';
import type { HttpApi } from '../http/http-api.ts';
import type { TlsFiles } from '../http/key-pair.ts';
import { SelfRequest } from '../http/self-request.ts';
import { type NodeFacts, RECENT_MS } from '../inspect/why/checks.ts';
import type { ReplicaPort } from '../ports.ts';
import { createGrowthMeter, type FactSource } from '../telemetry/health-monitor.ts';
import type { Reporter } from '../telemetry/reporter.ts';
import type { DiskWatch } from './disk.ts';
import type { NodeContext } from './node-context.ts';
import type { Scrubber } from './scrubber.ts';

interface HostParts {
  readonly reporter: Reporter;
  readonly replica: ReplicaPort;
  readonly disk: DiskWatch;
  readonly scrubber: Scrubber;
}

/** `context` must have the config of the file, whose `clients` lack the commands' key. */
export function addHostFacts({ config, metrics }: NodeContext, { reporter, replica, disk, scrubber }: HostParts): void {
  const { health } = reporter;
  health.addSource('its disk', () => ({ isDiskLow: disk.isLow, ...scrubber.ages }));
  health.addSource('its last backup', () => ({ backupAgeMs: metrics.backupAgeMs() }));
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

/** Returns a source that gives no fact, but tells the reporter whether the node has own users, and which have gone. */
function createOwnUsersSource({ dataDir, clients }: NodeConfig, reporter: Reporter): FactSource {
  const tokens = new TokenStore(dataDir);
  const isOfUser = (name: string) =>
    tokens.readRecord(name)?.roles.some((role) => role === 'read' || role === 'submit');
  let before: readonly string[] = [];
  return () => {
    const names = tokens.listNames();
    for (const name of before) if (!names.includes(name)) reporter.service.ownUsers.forgetUser(name);
    before = names;

    reporter.hasOwnUsers = Object.keys(clients).length > 0 || names.some(isOfUser);
    return {};
  };
}

interface HttpParts {
  readonly reporter: Reporter;
  readonly http: NonNullable<NodeConfig['http']>;
  /** The node's own token. */
  readonly token: string;
  readonly api: HttpApi;
  readonly certificate: CertificateWatcher | undefined;
}

/** Adds the certificate, and starts the self-request. */
export function addHttpFacts({ resources }: NodeContext, { reporter, http, token, api, certificate }: HttpParts): void {
  const { tls } = http;
  if (certificate && tls)
    reporter.health.addSource('its certificate', () => ({ certificate: certificateFactsOf(certificate, tls) }));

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
