// Planted mistakes in Raft and what the crash-fault cores share that do no harm:
// each reason with the mistakes that it explains.

export const raft: Readonly<Record<string, readonly string[]>> = {
  'Only saves work: a missing or stale hash matches no chosen value, so the guessed blocks are dropped and built again.':
    [
      'protocol/crash/core.ts decideFetched: s.chainOf.shift(); => nothing',
      'protocol/crash/core.ts decideValue: s.chainOf.shift(); => nothing',
      'protocol/crash/propose.ts extendChain: s.chainOf.push(value.hash); => nothing',
    ],
  'Every protocol forgets the acceptances of a height when it decides that height, so the list is empty anyway.': [
    'protocol/crash/core.ts explainHeight: height <= this.s.chainState.height => false',
    'protocol/crash/core.ts explainHeight: height <= this.s.chainState.height => height < this.s.chainState.height',
  ],
  'The caller and `transferLeadership` both check that a transfer has begun.': [
    'protocol/crash/core.ts module: this.s.transfer !== null => true',
    'protocol/crash/leadership-transfer.ts transferLeadership: s.transfer === null => false',
  ],
  'Only saves work: if nothing waits, there is nothing to ask or answer.': [
    'protocol/crash/core.ts module: this.s.reads.isIdle(this.s.parameters) => false',
    'protocol/crash/reads.ts answer: this.#own.length === 0 => false',
  ],
  'Only saves work: until a bundle comes or the chain moves, the mempool offers nothing again.': [
    'protocol/crash/propose.ts bundlesFor: !s.mayPropose => false',
    'protocol/crash/propose.ts bundlesFor: s.mayPropose = false; => nothing',
  ],
  'If both numbers are equal, the assignment changes nothing.': [
    'protocol/crash/election.ts heard: view > this.#followed => view >= this.#followed',
    'protocol/crash/election.ts won: view > this.#followed => view >= this.#followed',
    'protocol/crash/reads.ts onReply: height > asked.top => height >= asked.top',
    'protocol/raft/raft.ts commit: height > this.#r.committed => height >= this.#r.committed',
    'protocol/raft/raft.ts forget: height > this.#r.committed => height >= this.#r.committed',
    'protocol/raft/raft.ts onAppend: match > this.#term.matched => match >= this.#term.matched',
  ],
  'A connected peer has a `heardAt`: both are set together.': [
    'protocol/crash/election.ts leaderless: heardAt !== null => true',
    'protocol/crash/leadership-transfer.ts isWell: heardAt == null => false',
    'protocol/crash/state.ts heardWithin: heardAt !== null => true',
  ],
  'Place n is the leader itself, which is not among its peers and so is never well.': [
    'protocol/crash/leadership-transfer.ts beginTransfer: distance < n => distance <= n',
  ],
  'Unreachable: only an auxiliary has no `reading`. An auxiliary keeps no reads and has no lease, so `isIdle` holds.': [
    'protocol/crash/reads.ts tick: reading === null => false',
  ],
  'Unreachable: blocks and states are taken only above the decided height.': [
    'protocol/raft/log.ts decide: height <= this.#decided => false',
    'protocol/raft/log.ts decide: height <= this.#decided => height < this.#decided',
  ],
  '`termAt` is the only reader, and returns 0 for null.': ['protocol/raft/log.ts decide: term === 0 => false'],
  "The voter's last term is above 0 after this check, so the comparison of terms refuses such a candidate too.": [
    'protocol/raft/log.ts isUpToDate: candidate.lastTerm === 0 => false',
  ],
  'The commit index is never below the decided height, so committing a decided height changes nothing.': [
    'protocol/raft/log.ts mayCount: height > this.#decided => height >= this.#decided',
    'protocol/raft/log.ts mayCount: height > this.#decided => true',
  ],
  'For the compiler: the next comparison gives the same result for undefined.': [
    'protocol/raft/progress.ts matched: before !== undefined => true',
    'protocol/raft/raft.ts matches: held !== undefined => true',
    "protocol/raft/raft.ts onPledge: kind !== 'vote' && kind !== 'appended' => false",
  ],
  'The commit index never lies above the end of the log, so the other half of the condition holds.': [
    'protocol/raft/raft.ts advance: entry === undefined => false',
  ],
  'If the log has an entry at `prev`, the first turn of the loop steps over it.': [
    'protocol/raft/raft.ts backUp: prev - 1 => prev',
  ],
  '`termAt` returns 0 above the end of the log, and no entry has term 0.': [
    'protocol/raft/raft.ts backUp: prev <= this.#log.last => true',
    'protocol/raft/raft.ts backUp: wrong !== 0 => true',
    'protocol/raft/raft.ts onAppend: prev > this.#log.last => false',
  ],
  'The log has no gaps, so it has an entry at a height between the decided one and its end.': [
    'protocol/raft/raft.ts installing: entry !== undefined => true',
  ],
  'A candidate has voted for nobody else in its term.': [
    'protocol/raft/raft.ts onPledge: message.candidate !== this.s.self => false',
  ],
  'Only a leader has entries in `Progress`, so `backUp` returns false for any other role.': [
    'protocol/raft/raft.ts onReject: !this.leads => false',
  ],
  'The election is due no sooner than T after the leader was heard: at most one millisecond differs.': [
    'protocol/raft/raft.ts runForLeader: this.#election.hears(this.s) => false',
  ],
};
