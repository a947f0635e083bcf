// Opens and connects the parts that members and observers both have: metrics, the application, the reporter, the client
// API, the listening socket and the HTTP API. A role brings its replica and its keys (`RoleParts`), and gets the
// `Services` back.
//
// Some parts need each other, such as the reporter and the transport. The earlier part then gets a function that
// reaches the later one, and must not call it while it is being built.
//
// Attach a part that every node needs in `openServices`, and give it to `resources`. That closes all parts in reverse
// order, after a stop and after a failed start.

import { toHex } from '../../crypto/bytes.ts';
import { clientSigner } from '../../keys/client-key.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { assert } from '../../protocol/base/assert.ts';
import { isAuxiliaryAt, isAuxiliaryIn } from '../../protocol/base/modes.ts';
import type { Epoch } from '../../protocol/base/types.ts';
import { chooseDialAddress, configuredAddress } from '../../protocol/epoch/address.ts';
import { lastAgreedEpoch } from '../../protocol/epoch/document.ts';
import { rulesPayload } from '../../protocol/epoch/rules.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { Access } from '../access/access.ts';
import { createLocalCredentials, readerOf } from '../access/local-credentials.ts';
import { Notices } from '../access/notices.ts';
import { TokenStore } from '../access/tokens.ts';
import { hasApp } from '../config.ts';
import { askForRecentBlock, ChainTime } from '../gateway/chain-time.ts';
import { createFailureReporter } from '../gateway/failures.ts';
import { RefusalFinality } from '../gateway/finality.ts';
import { Gateway, type GatewayOptions } from '../gateway/gateway.ts';
import { CertificateWatcher } from '../http/certificate.ts';
import { HttpApi, type HttpApiOptions } from '../http/http-api.ts';
import type { RulesStatus } from '../http/status.ts';
import { findNotReadyReason } from '../http/status.ts';
import { DiagnosisRoutes } from '../http/why.ts';
import { parseTopic } from '../inspect/search-links.ts';
import type { ReplicaPort } from '../ports.ts';
import { formats, version } from '../process/version.ts';
import { RemoteNodes } from '../remote/remote-nodes.ts';
import { deferred } from '../shared/deferred.ts';
import { hostTime } from '../shared/quorum-clock.ts';
import { openIncidentFile } from '../telemetry/incident-file.ts';
import { ReaderLags, type ReaderToken } from '../telemetry/reader-lag.ts';
import { Reporter } from '../telemetry/reporter.ts';
import type { ServiceMeter } from '../telemetry/service-meter.ts';
import { Transport, type TransportConfig, type TransportEpoch } from '../transport/peers.ts';
import { createSetupCheck } from './check-setup.ts';
import { type DiskWatch, readDiskSpace } from './disk.ts';
import { addHostFacts, addHttpFacts, startSelfRequest } from './health-facts.ts';
import type { Hosting, HostingParts } from './hosting.ts';
import type { NodeContext } from './node-context.ts';
import { chooseReadingKey, type OwnKey } from './node-keys.ts';
import { NoticeExchange } from './notice-exchange.ts';
import type { RecoveryWatch } from './recovery-watch.ts';
import { Scrubber } from './scrubber.ts';
import { computeSocketLimits } from './socket-limits.ts';

const CLOCK_READING_MS = 1_000;

/** The parts that a member or an observer brings. */
export interface RoleParts {
  readonly replica: ReplicaPort;
  readonly epochs: EpochChain;
  readonly disk: DiskWatch;
  readonly recoveries: RecoveryWatch;
  readonly keys: readonly OwnKey[];
  /** The files of the open vote guards. */
  readonly signStatePaths: () => readonly string[];
  /** Submits a no-op under the member's key. Absent at an observer. */
  readonly submitNoOp?: () => void;
  readonly gateway: Pick<GatewayOptions, 'publicKey' | 'signStatement'>;
  readonly transport: TransportEpoch & Pick<TransportConfig, 'events' | 'isOverloaded'>;
  readonly http: Pick<HttpApiOptions, 'evidence'>;
}

export interface Services {
  readonly gateway: Gateway;
  readonly transport: Transport;
  readonly addresses: { readonly listen: string; readonly http: string | null };
  /**
   * Refuses new requests, waits for `finish`, and then disconnects the clients.
   * The ports stay open until `resources` closes.
   */
  drain(finish?: () => Promise<void>): Promise<void>;
}

export async function openServices(given: NodeContext, role: RoleParts): Promise<Services> {
  const { logger, metrics, resources, unavailableBlocks } = given;
  const { replica, epochs } = role;
  const secrets = role.keys.map(({ secret }) => secret);
  const notices: Notices = resources.closeOnExit(
    new Notices({
      config: given.config,
      keys: secrets,
      reader: readerOf(given.config),
      epochs,
      isKnownReader: (key) => access.isKnownReader(key),
      logger,
    }),
  );
  const config = await createLocalCredentials(given.config, secrets, given.genesis.chainId, notices.own, logger);
  const context = { ...given, config };
  attachMonitoring(context, role);
  const limits = computeSocketLimits(config, replica.document.members.length, logger);

  const opened = deferred<Gateway>();
  let isOpen = false;
  const { app, time } = openApp(context, role, {
    gateway: opened.promise,
    serviceMeter: (): ServiceMeter => reporter.service,
    whyNotReady: (): string | null =>
      isOpen ? (findNotReadyReason(reporter.report(), replica.document)?.code ?? null) : 'starting',
  });

  const access: Access = resources.closeOnExit(new Access(config, replica, epochs, notices));
  const readerLags = openReaderLags(context, role);
  const { reporter, incidents } = await openReporter(context, role, app, (): Transport => transport);

  const onError = createFailureReporter({ meter: metrics, logger });
  const gateway: Gateway = resources.closeOnExit(
    new Gateway({
      ...role.gateway,
      app,
      time,
      replica,
      meter: metrics,
      epochs,
      report: () => reporter.encodedReport(),
      service: reporter.service,
      finality: new RefusalFinality({ log: replica.log, unavailableBlocks, report: () => reporter.report() }),
      detail: async (topic, account) =>
        topic === 'incidents' ? incidents.list : why.explainProgress(parseTopic(topic), account),
      isAuxiliaryAt: (height) => isAuxiliaryAt(epochs.documents, config.member, height),
      lacksRecovery: () => lacksRecovery(role),
      mayRead: (reader) => access.mayRead(reader),
      findReaderWait: (reader) => access.findReaderWait(reader),
      notices,
      named: new Set(Object.values(config.clients)),
      ownKeys: new Set(Object.values(given.config.clients)),
      limits: limits.gateway,
      onError,
    }),
  );
  const { tracker, refusals } = gateway;
  const why = new DiagnosisRoutes({ replica, tracker, refusals, report: () => reporter.report(), app });

  let http: HttpApi | null = null;
  const holdsHttpPort = (port: number) => http?.ports.holds(port) ?? false;
  const transport = await openTransport(context, role, gateway, { options: limits.transport, holdsHttpPort });
  isOpen = true;
  resources.onExit(() => {
    isOpen = false;
  });

  // No member can dial an observer, so an observer cannot know whether a member needs its notice.
  const isNeeded = () => role.transport.self === null || access.isReadingClosed || notices.hasTokens;
  resources.closeOnExit(new NoticeExchange({ config, epochs, key: () => nodeKeyOf(role), notices, isNeeded }));
  notices.start();

  http = await openHttp(context, role, {
    access,
    app,
    time,
    feed: reporter,
    readerLags,
    limits: limits.http,
    gateway,
    onError,
  });

  const checks = [createSetupCheck(given, epochs, role.signStatePaths), ...(app ? [() => app.scrub()] : [])];
  const scrubber = resources.closeOnExit(new Scrubber({ ...given, log: replica.log, epochs, checks }));

  addHostFacts(given, { reporter, replica, disk: role.disk, scrubber, nodeKey: () => nodeKeyOf(role) });
  reporter.start();
  opened.resolve(gateway);
  return {
    gateway,
    transport,
    addresses: {
      listen: `ws://${config.listen.host}:${transport.port}`,
      http: http && `${config.http?.tls ? 'https' : 'http'}://${config.http?.host}:${http.port}`,
    },
    async drain(finish) {
      reporter.draining = true;
      gateway.drain();
      http?.drain();
      app?.drain();
      await finish?.();
      gateway.close();
    },
  };
}

const nodeKeyOf = ({ keys, epochs }: RoleParts) => chooseReadingKey(keys, epochs.last);
const lacksRecovery = ({ recoveries }: RoleParts): boolean => recoveries.refresh().length > 0;

/** Connects the metrics, the disk's watch and the quorum's clock to the replica. */
function attachMonitoring({ config, logger, metrics, resources }: NodeContext, role: RoleParts): void {
  const { replica, disk } = role;
  if (replica.document.issuers === undefined)
    logger.info(
      {},
      'the chain is open: anybody who reaches a replica may write; `synod change param issuers` closes it',
    );

  metrics.attachReplica(replica, config.member);
  metrics.gauge('synod_build_info', 1, {
    version: version(),
    wire_min: String(formats.wireMin),
    wire_max: String(formats.wireMax),
    log: String(formats.log),
    rules: String(formats.rules),
  });

  replica.subscribe({ onDecided: (blocks) => disk.onBlocksDecided(blocks) });
  // An observer's stable checkpoint may be half a minute old, so it must not bind a disk that is nearly full.
  const isObserver = role.transport.self === null;
  disk.isCatchingUp = () => (isObserver && disk.isShort) || replica.explain().phase === 'catching-up';

  // Without regular readings, an idle node would not know the quorum's clock when an outage begins.
  const readings = setInterval(() => replica.quorumTime(), CLOCK_READING_MS).unref();
  resources.onExit(() => clearInterval(readings));
}

type LaterParts = Pick<HostingParts, 'gateway' | 'serviceMeter' | 'whyNotReady'>;

/** Returns the application, if the node has one, and the chain's time. */
function openApp(context: NodeContext, role: RoleParts, later: LaterParts) {
  const { config, logger, metrics: meter, resources, damage, openHosting } = context;
  const { replica, epochs } = role;
  // Otherwise the node would keep its whole log for an application that never runs.
  assert(hasApp(config) === (openHosting !== undefined), 'hosting is loaded if the config names an application');

  const closing = new AbortController();
  const nodeKey = () => nodeKeyOf(role);
  const nodes = RemoteNodes.fromConfig(config, epochs, nodeKey, closing.signal);
  const time = new ChainTime(replica, role.submitNoOp ?? (() => askForRecentBlock(nodes)));

  const isDiskShort = async () => (await readDiskSpace(config)).isShort;
  const parts = { config, replica, epochs, nodes, time, damage, meter, logger, nodeKey, isDiskShort };
  // An auxiliary has no blocks to execute, and must not fetch a state instead (CHP-10).
  const isAuxiliary = isAuxiliaryIn(role.transport.self === null ? epochs.last : replica.document, config.member);
  // [REC-54] A driver's own port would answer from a history that may have ended.
  const hosting =
    isAuxiliary || lacksRecovery(role) ? undefined : openHosting?.({ ...parts, ...role.gateway, ...later });
  const app = hosting && resources.closeOnExit(hosting);

  // This runs before the application closes, which may wait for a peer.
  resources.onExit(() => closing.abort());
  return { app, time };
}

function openReaderLags({ config, metrics, resources }: NodeContext, { replica }: RoleParts): ReaderLags {
  const tokens = new TokenStore(config.dataDir);
  const isTokenValid = (token: ReaderToken) => {
    try {
      return tokens.isStillValid(token);
    } catch {
      return true; // An unreadable file must fail neither a scrape nor a status. The token's requests report it.
    }
  };

  const lags = resources.closeOnExit(new ReaderLags({ replica, isTokenValid }));
  metrics.collectReaderLags = () => lags.collectLags();
  return lags;
}

async function openReporter(
  context: NodeContext,
  role: RoleParts,
  app: Hosting | undefined,
  transport: () => Transport,
) {
  const { config, logger, metrics, resources, damage } = context;
  const { replica, epochs, disk } = role;
  const { incidents } = resources.closeOnExit(await openIncidentFile(config.dataDir, config.member, logger));
  const reporter = resources.closeOnExit(
    new Reporter({
      replica,
      epochs,
      disk,
      app: app?.health,
      damage,
      tokens: new TokenStore(config.dataDir),
      missingRecoveries: () => role.recoveries.refresh(),
      duplicates: () => transport().duplicateProcesses(),
      failures: () => transport().connectionFailures(),
      outflow: () => transport().outboundStats(),
      name: config.member,
      version: version(),
      replicaKeys: role.keys.map(({ secret }) => toHex(secret.publicKey)),
      incidents,
      key: () => nodeKeyOf(role),
      urlOf: ({ name, address }) => chooseDialAddress(address, configuredAddress(epochs, name, config.peers.get(name))),
      meter: metrics,
      logger,
    }),
  );
  return { reporter, incidents };
}

async function openTransport(
  context: NodeContext,
  role: RoleParts,
  gateway: Gateway,
  parts: Required<Pick<TransportConfig, 'options' | 'holdsHttpPort'>>,
) {
  const { config, logger, metrics, resources } = context;
  return resources.closeOnExit(
    await Transport.open({
      ...role.transport,
      listen: config.listen,
      onClient: (socket) => gateway.acceptClient(socket),
      budget: gateway.budget,
      ...parts,
      meter: metrics,
      logger,
    }),
  );
}

type HttpContext = NodeContext & { readonly config: Awaited<ReturnType<typeof createLocalCredentials>> };
type HttpParts = Pick<
  HttpApiOptions,
  'access' | 'app' | 'time' | 'feed' | 'readerLags' | 'limits' | 'gateway' | 'onError'
>;

/** Returns null if the config has no HTTP API. */
async function openHttp(context: HttpContext, role: RoleParts, parts: HttpParts): Promise<HttpApi | null> {
  const { config, logger, metrics, resources, damage } = context;
  const { replica, epochs } = role;
  const observer = role.transport.self === null ? { observer: config.member } : {};
  if (config.http === null) return null;

  const { tls: files, names } = config.http;
  const certificate =
    files && resources.closeOnExit(await CertificateWatcher.open({ files, names, logger, meter: metrics }));
  const api = resources.closeOnExit(
    await HttpApi.listen({
      ...role.http,
      ...parts,
      certificate,
      signer: clientSigner(
        config.http.signWithNodeKey ? nodeKeyOf(role) : SecretKey.generate(),
        context.genesis.chainId,
      ),
      lacksRecovery: () => lacksRecovery(role),
      isLogDamaged: () => damage.has('log'),
      // Under `synod dev`, pages on this machine may use the node.
      listen: config.dev
        ? { ...config.http, names: [...(config.http.names ?? []), 'localhost', '127.0.0.1'] }
        : config.http,
      replica,
      meter: metrics,
      metrics,
      genesisDocument: context.document,
      epochs,
      node: {
        version: version(),
        startedAt: hostTime(),
        ...observer,
        rules: createRulesStatusSigner(role),
      },
    }),
  );
  const monitored = { reporter: parts.feed, http: config.http, api, certificate };
  addHttpFacts(config.member, monitored);
  await releaseOwnToken(context, api, () => startSelfRequest(context, monitored, config.ownToken));
  return api;
}

/**
 * [AUTH-18] Gives the commands in the node's folder its own token, once the node holds its ports for users.
 * Until then, they may send their token to another program. Resolves at once if a port is missing.
 */
async function releaseOwnToken({ config, resources }: HttpContext, { ports }: HttpApi, onReleased: () => void) {
  let saving: Promise<void> | undefined;
  const released = ports.userPortsBound.then(() => {
    saving = config.saveOwnToken();
    onReleased();
    return saving;
  });
  // The node's next role writes the same file.
  resources.onExit(() => saving);
  if (!ports.lacksUserPort) await released;
}

/** [VER-6] Signs once in each epoch, for the last agreed one, so that requests for the status cost no signatures. */
function createRulesStatusSigner({ gateway, epochs }: RoleParts): (epoch: Epoch) => RulesStatus {
  let last: { readonly epoch: Epoch; readonly statement: RulesStatus['statement'] } | undefined;
  return (epoch) => {
    const document = epochs.at(epoch);
    if (last?.epoch !== epoch) {
      const known = formats.rules;
      const payload = rulesPayload(document === undefined ? epoch : lastAgreedEpoch(document).epoch, known);
      const signature = toHex(gateway.signStatement('hello', payload));
      last = { epoch, statement: { publicKey: toHex(gateway.publicKey()), known, signature } };
    }
    return { active: document?.rules ?? null, statement: last.statement };
  };
}
