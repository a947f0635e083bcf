// Plays an attack whose insider (faults/insider/) meets an upheaval: the honest operators change the epoch every few
// seconds, and members restart. The bounds of progress promise nothing then, so only safety is judged.
//
// An upheaval is short and lightly loaded, so that the search can try many insiders. Epochs grow old within a few
// blocks, and a third of the chains are permissioned.

import { toHex } from '../../../crypto/bytes.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { RULES_MIN } from '../../../protocol/base/versions.ts';
import { Changes } from '../faults/changes.ts';
import { Injector } from '../faults/injector.ts';
import { drawInsiderFaults } from '../faults/insider/occasions.ts';
import { Random } from '../random.ts';
import { watchAuthority, watchLanes } from '../trials/authority-and-lanes.ts';
import { ISSUER_NAMES, Issuers } from '../users/issuers.ts';
import { OpenLoad } from '../users/open-load.ts';
import { standInKey } from '../world/signatures.ts';
import type { AttackSetting } from './attack.ts';
import { stageOf } from './stage.ts';
import type { TrialOptions } from './trial.ts';

/** Long enough for the lanes to forget the first batches, and for a report to grow stale. */
const UPHEAVAL_MS = 30_000;
const BUNDLES_PER_SECOND = 8;

/** Plays the upheaval of this seed. Throws CheckFailure if a check fails. */
export function playUpheaval(setting: AttackSetting, seed: number, { Replica, onLine }: TrialOptions = {}): void {
  const { n, layout, mbit, firstFaulty, rules = RULES_MIN } = setting;
  const random = new Random(seed);
  const isPermissioned = random.chance(1 / 3);
  const cluster = stageOf(layout, () => mbit, {
    n,
    seed,
    rules,
    operators: true,
    parameters: { checkpointInterval: 16, window: random.pick([1, 4, 8]) },
    issuers: isPermissioned ? ISSUER_NAMES.map((name) => toHex(standInKey(name).publicKey)) : undefined,
    ...(Replica && { Replica }),
  });
  cluster.trace.sink = onLine ?? null;
  watchAuthority(cluster);
  watchLanes(cluster);

  const { f } = byzantineQuorums(n);
  const insiders = Array.from({ length: f }, (_, i) => (firstFaulty + i) % n);
  const faults = drawInsiderFaults(random, { n, ms: UPHEAVAL_MS, insiders, hasOperators: true });
  const changes = new Changes(cluster, { broken: new Set(insiders), realSignatures: false });
  new Injector(cluster, { faults, f, seed, noticeMs: null, changes });

  // The second client is granted and revoked, so that there is a grant whose replay would matter.
  const issuers = isPermissioned ? new Issuers(cluster, standInKey) : null;
  issuers?.set('users', 1);
  for (const share of [1, 0]) issuers?.set('former-user', share);

  const members = cluster.live();
  new OpenLoad(cluster, { members, bundlesPerSecond: BUNDLES_PER_SECOND, bytes: 16, key: standInKey('users'), random });
  cluster.run(UPHEAVAL_MS);
}
