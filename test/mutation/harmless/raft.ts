// Planted mistakes in Raft and what the crash-fault cores share that do no harm:
// each reason with the mistakes that it explains.

export const raft: Readonly<Record<string, readonly string[]>> = {
  'Only saves work: a missing or stale hash matches no chosen value, so the guessed blocks are dropped and built again.':
    [
      'protocol/crash/core.ts decideFetched: s.chainValueHashes.shift(); => nothing',
      'protocol/crash/core.ts decideValue: s.chainValueHashes.shift(); => nothing',
      'protocol/crash/propose.ts extendPredictedChain: s.chainValueHashes.push(value.hash); => nothing',
    ],
  'Every protocol forgets the acceptances of a height when it decides that height, so the list is empty anyway.': [
    'protocol/crash/core.ts explainHeight: height <= this.s.chainState.height => false',
    'protocol/crash/core.ts explainHeight: height <= this.s.chainState.height => height < this.s.chainState.height',
  ],
  'The caller and `maybeFinishTransfer` both check that a transfer has begun.': [
    'protocol/crash/core.ts module: this.s.transfer !== null => true',
    'protocol/crash/leadership-transfer.ts maybeFinishTransfer: s.transfer === null => false',
  ],
  'Only saves work: if nothing waits, there is nothing to ask or answer.': [
    'protocol/crash/core.ts module: this.s.reads.isIdle(this.s.parameters) => false',
    'protocol/crash/reads.ts answerOrExpireReads: this.#localReads.length === 0 => false',
  ],
  'Only saves work: until a bundle comes or the chain moves, the mempool offers nothing again.': [
    'protocol/crash/propose.ts maybePickBundles: !s.mayPropose => false',
    'protocol/crash/propose.ts maybePickBundles: s.mayPropose = false; => nothing',
  ],
  'If both numbers are equal, the assignment changes nothing.': [
    'protocol/crash/election.ts onLeaderMessage: view > this.#followed => view >= this.#followed',
    'protocol/crash/election.ts onWon: view > this.#followed => view >= this.#followed',
    'protocol/crash/reads.ts onReply: height > query.top => height >= query.top',
    'protocol/raft/raft.ts commitUpTo: height > this.#raftState.committed => height >= this.#raftState.committed',
    'protocol/raft/raft.ts discardUpTo: height > this.#raftState.committed => height >= this.#raftState.committed',
    'protocol/raft/raft.ts onAppend: match > this.#term.matched => match >= this.#term.matched',
  ],
  'A connected peer has a `heardAt`: both are set together.': [
    'protocol/crash/election.ts leaderlessReplicas: heardAt !== null => true',
    'protocol/crash/leadership-transfer.ts isPeerHealthy: heardAt == null => false',
    'protocol/crash/state.ts countActiveWithin: heardAt !== null => true',
  ],
  'Place n is the leader itself, which is not among its peers and so is never well.': [
    'protocol/crash/leadership-transfer.ts beginTransfer: distance < n => distance <= n',
  ],
  'Unreachable: only an auxiliary has no `context`. An auxiliary keeps no reads and has no lease, so `isIdle` holds.': [
    'protocol/crash/reads.ts tick: context === null => false',
  ],
  'Unreachable: blocks and states are taken only above the decided height.': [
    'protocol/raft/log.ts markDecided: height <= this.#decided => false',
    'protocol/raft/log.ts markDecided: height <= this.#decided => height < this.#decided',
  ],
  '`termAt` is the only reader, and returns 0 for null.': ['protocol/raft/log.ts markDecided: term === 0 => false'],
  "The voter's last term is above 0 after this check, so the comparison of terms refuses such a candidate too.": [
    'protocol/raft/log.ts isUpToDate: candidate.lastTerm === 0 => false',
  ],
  'The commit index is never below the decided height, so committing a decided height changes nothing.': [
    'protocol/raft/log.ts canCommitByCounting: height > this.#decided => height >= this.#decided',
    'protocol/raft/log.ts canCommitByCounting: height > this.#decided => true',
  ],
  'For the compiler: the next comparison gives the same result for undefined.': [
    'protocol/raft/progress.ts maybeAdvanceMatch: before !== undefined => true',
    'protocol/raft/raft.ts onMatchIndex: held !== undefined => true',
    "protocol/raft/raft.ts onOwnPledge: kind !== 'vote' && kind !== 'appended' => false",
  ],
  'The commit index never lies above the end of the log, so the other half of the condition holds.': [
    'protocol/raft/raft.ts decideReadySlots: entry === undefined => false',
  ],
  'If the log has an entry at `prev`, the first turn of the loop steps over it.': [
    'protocol/raft/raft.ts rejectWithConflictHint: prev - 1 => prev',
  ],
  '`termAt` returns 0 above the end of the log, and no entry has term 0.': [
    'protocol/raft/raft.ts rejectWithConflictHint: prev <= this.#log.last => true',
    'protocol/raft/raft.ts rejectWithConflictHint: conflictTerm !== 0 => true',
    'protocol/raft/raft.ts onAppend: prev > this.#log.last => false',
  ],
  'The log has no gaps, so it has an entry at a height between the decided one and its end.': [
    'protocol/raft/raft.ts onCheckpointFetched: entry !== undefined => true',
  ],
  'A candidate has voted for nobody else in its term.': [
    'protocol/raft/raft.ts onOwnPledge: message.candidate !== this.s.self => false',
  ],
  'Only a leader has entries in `Progress`, so `maybeRewindNext` returns false for any other role.': [
    'protocol/raft/raft.ts onReject: !this.isLeader => false',
  ],
  'The election is due no sooner than T after the leader was heard: at most one millisecond differs.': [
    'protocol/raft/raft.ts maybeStartElection: this.#election.hasLiveLeader(this.s) => false',
  ],
};
