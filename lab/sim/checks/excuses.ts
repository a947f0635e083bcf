// The excuses of the judge: the cases in which a check rests, or allows more than usual.
//
// A judge without excuses raises false alarms, because no bound holds during an outage. But each excuse is also a place
// where a bug can hide, and a blind judge looks just like a correct product. So every excuse has a name in the list
// below, and the code asks for it by that name. test/sim/excuses.test.ts has a scene for each name, and plays the scene
// three times:
//   1. Without a bug, the scene passes.
//   2. With the excuse withdrawn, the scene fails. So the scene really tests this excuse.
//   3. With a planted fault, the scene fails although the excuse was granted. So the excuse is not too wide.
//
// Two rules keep an excuse narrow:
//   - A faulty member's trouble excuses nothing. The member counts among the f, and as a primary it gets its time. Its
//     links, its distance, its view and its epoch change no bound.
//   - Lasting trouble of honest members widens a bound, and does not switch the bound off. Only trouble that ends, or
//     more than f absent members, may make a check rest. coverage.ts reports for how long the checks have rested.
//
// Example: node-3 is faulty, and its links are slow for ever. The other three members are a quorum with timely links,
// so a standstill of 200 T fails the run. T is the view timeout.

/** Each excuse, with what it allows. */
export const EXCUSES = {
  // trials/waits.ts
  'too-many-away': 'bounds 1 and 5 rest while more than f members are faulty or away',
  'catching-up': 'after an outage or a start, a member is away until it has reached the head once',
  'faulty-ahead': 'in crash-fault mode that head includes the blocks of faulty members that still run',
  'left-behind': 'a member is away if its epoch has ended, and the members of a later one have pruned its next block',
  quarantine: 'a member in quarantine is away',
  'draining-links':
    'bounds 1 and 5 rest until the delayed messages of an outage have left the links of working members',
  'slow-honest-link': 'a slow link between working members widens bounds 1 and 5 in proportion to its delay',
  unorderable: 'a bundle that no block could hold does not wait',
  settling: 'bound 1 rests for the first ten blocks after the faults, and at most for 180 T',
  'absent-primary': 'bound 1 grows for each faulty or absent member that leads during the wait',
  'view-changes': 'bound 5 grows for each view, for at most two more primaries than members are away',
  // checks/bounds-of-progress.ts
  'doubled-timeout': 'bound 5 grows with the timeout of the honest members, up to 16 T',
  'imitated-distance': 'with f ≥ 2, the round trip counts as at least 350 ms',
  'high-load': 'above half of its promised rate, a member is judged by its rate and not by its median wait',
  'member-behind': 'the median wait grows by the time for which the member is behind, which bound 4 limits',
  // trials/passes.ts
  'restarted-peer': 'a pass may be false while its member or the peer is down, and for 10 T after a start or an outage',
  'far-behind-peer': 'a pass may be false for a peer that is in an earlier epoch, or has just been far behind',
  'ended-epoch': 'a peer may drop a passed batch when it begins the next epoch',
  'queued-copy': "a peer may get a passed batch up to 8 T later if an honest member's copy still waits on its link",
  'pushed-out': 'with two or more faulty members, a peer may have lost a batch that it had reported or been sent',
  // the other trials
  'lying-primary-without-lanes': 'while the lanes fail, a change may wait for as long as a liar leads',
  'slow-primary-replaced': 'bounds 2 and 3 rest until a slow primary is replaced, at most for the time of bound 1',
  'short-sample': 'if only a median is too long in the 24 T after that replacement, the whole 120 T are judged',
  recovering: 'each of the first ten blocks after the faults may take 256 T',
  'faulty-members': 'a recovered chain may pause for a view change for each faulty member',
  'changing-view': 'a replica in a view change need not know which members vote',
  'within-window': 'a member that returns to a busy chain may stay one window below the head',
  'voided-change': 'if another change has voided a signed change, the operators sign a new one',
  'only-source': 'a truthful liar is not slow if no other member has the blocks',
  'damaged-logs': 'after damage to all logs, all members count as faulty',
  'signed-in-later-epoch': 'if no damaged log would reach the epoch in which a key has signed, one log stays whole',
  'locked-far-above': 'if a lock would be more than four windows above all damaged logs, one log stays whole',
  'blocked-main': 'in Cheap Paxos, a main fails for ever only after the delayed messages have left the links',
  // trials/depositions.ts and search/
  'faulty-primary': 'a faulty primary may be deposed, but may not return',
  'far-primary': "an honest primary may be deposed if its round trips exceed the followers' allowance",
  'better-placed': 'an honest primary may transfer leadership to a member that is really better placed',
  readmission: 'the faulty members may have one view change for a readmission in 64 T',
  'crashed-primary': 'a cell of the grid may have one view change after its primary has crashed',
  // checks/lost-blocks.ts
  'named-as-lost': 'a recovery may lose the decided blocks that its plan names',
  // checks/checks.ts
  'older-log': 'a replica that has lost state may start in an epoch that it had left',
  'older-disk': 'a replica that unknowingly runs on an older disk may contradict the signatures that it forgot',
  'too-many-liars': 'with more than f liars, honest replicas may decide different blocks',
} as const;
export type Excuse = keyof typeof EXCUSES;

let isGranted = (_excuse: Excuse): boolean => true;

/**
 * Returns true if the excuse applies. Outside the tests of the judge, that is the case whenever its condition holds.
 */
export const isExcused = (excuse: Excuse, condition = true): boolean => condition && isGranted(excuse);

/** For tests of the judge: runs `scene`, and lets `decide` grant or withdraw each excuse whose condition holds. */
export function withExcuses<Result>(decide: (excuse: Excuse) => boolean, scene: () => Result): Result {
  const before = isGranted;
  isGranted = decide;
  try {
    return scene();
  } finally {
    isGranted = before;
  }
}
