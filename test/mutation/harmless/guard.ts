// Planted mistakes in the vote guard, the chain state and what all cores share that do no harm:
// each reason with the mistakes that it explains.

export const guard: Readonly<Record<string, readonly string[]>> = {
  'The condition only saves work: the longer way gives the same result.': [
    'keys/guard/guard.ts flushToDisk: !this.#rules.isWriteDue => false',
    'protocol/chain/grant.ts isGrant: transaction[0] === tag[0] => true',
    'protocol/engine/client-sessions.ts bucketSizesAt: span < height => true',
    'protocol/engine/grants.ts activeGrantAt: lists.length === 0 => false',
    'protocol/engine/chain-state.ts build: isWhole => false',
  ],
  'If the two numbers are equal, both branches give the same value.': [
    'keys/guard/marks.ts abstain: height > abstainedHeight => height >= abstainedHeight',
    'keys/guard/marks.ts abstain: view > abstainedView => view >= abstainedView',
    'protocol/engine/chain-state.ts build: time < parent.header.time => time <= parent.header.time',
    'protocol/engine/wall-clock.ts clockOffset: wallAheadMs < low => wallAheadMs <= low',
  ],
  'The highest height is always held, and this comparison is made only for a height that is not.': [
    'keys/guard/marks.ts assertNoConflict: height <= this.#highest => height < this.#highest',
    'keys/guard/marks.ts assertHeightRises: height <= this.#highest => height < this.#highest',
    'keys/guard/marks.ts markCheckpoint: height <= highest => height < highest',
  ],
  'The only caller, in VoteGuard, has just compared the two views.': [
    'keys/guard/marks.ts assertHeightRises: view === this.#view => true',
    'keys/guard/marks.ts startView: this.#view === view => false',
  ],
  'Only saves work: the draft copies its own votes once more.': [
    'keys/guard/marks.ts copyVotes: this.#votesCopied => false',
    'keys/guard/marks.ts raiseView: this.#votesCopied = true; => nothing',
  ],
  'The heights are the keys of a map, so no two are equal.': [
    'keys/guard/marks.ts dropLowestHeights: height < lowest => height <= lowest',
  ],
  'The switch has an arm for every kind of place.': [
    'keys/guard/marks.ts markPosition: unreachable(position); => nothing',
  ],
  'Only saves bytes: the same hash is written twice, and the slot has room for two hashes at each height.': [
    'keys/guard/marks.ts markVote: other !== null && equalBytes(other, digest) => false',
    "keys/guard/marks.ts markVote: phase === 'prepare' => false #2",
    "keys/guard/marks.ts markVote: phase === 'prepare' => true",
  ],
  'Without a state the encoder throws, and the catch returns undefined as well.': [
    'keys/guard/sign-state.ts decodeSignState: state !== undefined => true',
  ],
  'A height in the marks has a prepare or a commit, so the two are never both null.': [
    'keys/guard/sign-state.ts encodeVotes: prepare !== null => true',
  ],
  'One slot holds even generations and the other one odd generations.': [
    'keys/guard/slots.ts decodeSlotFile: first.generation.number > second.generation.number => first.generation.number >= second.generation.number',
  ],
  'A damaged slot is refused twice: at first, and later because it is not whole, torn or empty.': [
    "keys/guard/slots.ts decodeSlotFile: first.is === 'damaged' => false",
    "keys/guard/slots.ts decodeSlotFile: first.is === 'damaged' || second.is === 'damaged' => false",
    "keys/guard/slots.ts decodeSlotFile: second.is === 'damaged' => false",
    "keys/guard/slots.ts decodeSlotFile: other.is === 'empty' => true",
  ],
  'No other error has the code guard-conflict.': [
    'keys/guard/rules.ts burnViewOnConflict: error instanceof GuardRefusal => true',
  ],
  '`beginWrite` sets the field before `onWriteDurable` reads it.': [
    'keys/guard/rules.ts constructor: this.#floorInWrite = state.floor; => nothing',
  ],
  'The batch has only a lock. The second attempt with that lock throws the same refusal.': [
    'keys/guard/rules.ts recordAllowedPledges: pledges.length === 0 => false',
  ],
  'An epoch ends with a delivered block, so `own` is undefined exactly if `ended` is null.': [
    'protocol/engine/crash-proof.ts attestDecidedBlocks: ended === null => false #2',
    'protocol/engine/crash-proof.ts attestDecidedBlocks: own === undefined => false',
  ],
  'The type of the record is checked twice, and either check is enough.': [
    "protocol/engine/crash-proof.ts attestDecidedBlocks: record.type === 'decided' => true",
    "protocol/engine/crash-proof.ts attestDecidedBlocks: record.type === 'decided' => true #2",
  ],
  'Differs only for a certificate at height 0, and no honest replica signs a checkpoint there.': [
    'protocol/engine/checkpoints.ts adoptStable: this.#stable !== null => true',
  ],
  'Both come from one entry of a map, so both are undefined or neither is.': [
    'protocol/engine/checkpoints.ts lowestUnstable: height === undefined => false',
    'protocol/engine/checkpoints.ts lowestUnstable: own === undefined => false',
  ],
  'The next check implies this one: own checkpoints lie above the stable one, and not above the head.': [
    'protocol/engine/checkpoints.ts learnStable: certificate.height <= this.stableHeight => certificate.height < this.stableHeight',
    'protocol/engine/checkpoints.ts learnStable: certificate.height <= this.stableHeight => false',
    'protocol/engine/checkpoints.ts learnStable: certificate.height <= this.stableHeight || certificate.height > host.chainState.height => false',
    'protocol/engine/checkpoints.ts learnStable: certificate.height > host.chainState.height => false',
  ],
  'The map has no entry for null.': [
    'protocol/engine/checkpoints.ts castScheduledVote: this.#scheduledVoteHeight === null => false',
  ],
  'At one height `findTwoChainsConflict` only compares the two hashes, so the order of the votes does not matter.': [
    'protocol/verify/conflict.ts votesOfOneView: one.height <= other.height => one.height < other.height',
  ],
  'Only saves work: without the shortcut the live sessions are counted, with the same verdict.': [
    'protocol/engine/chain-state.ts checkpoint: this.#forgottenAt = this.height; => nothing',
    'protocol/engine/chain-state.ts bucketSizes: checkpoint <= this.#forgottenAt => checkpoint < this.#forgottenAt',
    'protocol/engine/chain-state.ts bucketSizes: checkpoint <= this.#forgottenAt => false',
    'protocol/engine/client-sessions.ts bucketSizesAt: span < height => span <= height',
  ],
  'Only saves work: the general path gives the same result for an empty input.': [
    'protocol/engine/crash-proof.ts attestDecidedBlocks: ready.deliver.length === 0 => false',
    'protocol/engine/chain-state.ts restore: bytes.length === 0 => false',
    'protocol/engine/client-sessions.ts encodeBucket: changes.length === 0 => false',
    'protocol/engine/client-sessions.ts restoreBucket: bytes.length === 0 => false',
    'protocol/engine/votes.ts entries: this.#byReplica.size === 0 => false',
  ],
  'The line before returns if the order is 0.': ['protocol/engine/client-sessions.ts findRow: order < 0 => order <= 0'],
  'Only saves work: a session that is looked at too early is kept and watched again.': [
    'protocol/engine/client-sessions.ts evictExpired: span < height => span <= height',
  ],
  'Only saves work: the votes for the hash are counted next, and they are no more than all votes.': [
    'protocol/engine/votes.ts tryBuildCertificate: (this.#slots.get(height)?.[phase].size ?? 0) < this.#quorums.quorum => false',
    'protocol/engine/votes.ts quorumHash: slot[phase].size < this.#quorums.quorum => false',
  ],
};
