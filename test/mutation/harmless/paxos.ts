// Planted mistakes in the four kinds of Paxos that do no harm: each reason with the mistakes that it explains.

export const paxos: Readonly<Record<string, readonly string[]>> = {
  'A candidate without bounds has already given up after T.': [
    'protocol/paxos/multi.ts checkTimers: this.proposer.bounds !== null => true',
  ],
  'If both numbers are equal, the value that is stored is the one that was there.': [
    'protocol/paxos/acceptor.ts restore: marked > this.promised => marked >= this.promised',
    'protocol/paxos/acceptor.ts highestAcceptedSlot: slot > top => slot >= top',
    'protocol/paxos/basic.ts onConsensusMessage: this.#backoffUntil < pause => this.#backoffUntil <= pause',
    'protocol/paxos/basic.ts onBallotSeen: ballot > this.#highestBallot => ballot >= this.#highestBallot',
    'protocol/paxos/multi.ts onConsensusMessage: message.view > this.#highestBallot => message.view >= this.#highestBallot',
    'protocol/paxos/multi.ts onPrepare: ballot > this.#highestBallot => ballot >= this.#highestBallot',
    'protocol/paxos/multi.ts onBallotSeen: ballot > this.#highestBallot => ballot >= this.#highestBallot',
  ],
  'Without fresh acceptances the loops below pledge nothing.': [
    'protocol/paxos/acceptor.ts flush: all.length === 0 => false',
  ],
  'The field is set again before its value decides anything.': [
    'protocol/paxos/basic.ts constructor: this.#begunAt = now; => nothing',
    'protocol/paxos/cheap.ts constructor: this.#requestedAt = now; => nothing',
    'protocol/paxos/cheap.ts constructor: this.#openSince = now; => nothing',
    'protocol/crash/lease.ts constructor: this.#until = now; => nothing',
  ],
  'Only saves work: nothing asks for the acceptances of a decided slot, and the next decision drops them.': [
    'protocol/paxos/basic.ts countAcceptance: slot <= this.s.chainState.height => false',
    'protocol/paxos/basic.ts countAcceptance: slot <= this.s.chainState.height => slot < this.s.chainState.height',
    'protocol/paxos/multi.ts countAcceptance: slot <= this.s.chainState.height => false',
    'protocol/paxos/multi.ts countAcceptance: slot <= this.s.chainState.height => slot < this.s.chainState.height',
  ],
  'An idle proposer has ballot 0. No peer promises a ballot before its owner has, so the own promise finds it preparing.':
    [
      "protocol/paxos/basic.ts onOwnPledge: this.#proposer.phase !== 'preparing' => false",
      "protocol/paxos/multi.ts onOwnPledge: this.proposer.phase !== 'preparing' => false",
    ],
  'The own acceptor promises this ballot at once, and the next ballot is taken above that promise too.': [
    'protocol/paxos/basic.ts propose: this.#highestBallot = ballot; => nothing',
    'protocol/paxos/multi.ts startElection: this.#highestBallot = ballot; => nothing',
  ],
  'Only saves work: a no-op may be proposed in a free slot (CFT-V-3).': [
    'protocol/paxos/basic.ts proposeValue: bound === undefined && bundles.length === 0 => false',
  ],
  'Only saves work: if a value binds, the bundles that were picked are not used.': [
    'protocol/paxos/basic.ts proposeValue: bound === undefined => true',
  ],
  'Unreachable: a proposer resigns before its own acceptor promises a higher ballot.': [
    'protocol/paxos/basic.ts proposeValue: this.#resignAndBackOff(); => nothing',
    'protocol/paxos/fast.ts openFrom: this.#openBallot.ballot === this.proposer.ballot => true',
    'protocol/paxos/multi.ts proposeRequiredValues: !this.isLeader => false',
    'protocol/paxos/multi.ts proposeValue: this.#resign(); => nothing',
  ],
  'From asking for a working set until it is in force, a leader has no undecided proposal.': [
    'protocol/paxos/cheap.ts explainAcceptanceWait: !this.#inForce => false',
    'protocol/paxos/cheap.ts filterRecipients: last.inForce => true',
    'protocol/paxos/cheap.ts maintainWorkingSet: this.#inForce => true',
  ],
  'A working set in force was asked for in this ballot, and only the leader of the ballot asks.': [
    'protocol/paxos/cheap.ts explainAcceptanceWait: this.#requestedSet === null => false',
    'protocol/paxos/cheap.ts propose: this.isLeader => true',
    'protocol/paxos/cheap.ts explainWaits: !this.isLeader => false',
  ],
  'No part of a crash-fault core addresses a list of replicas before this function does.': [
    "protocol/paxos/cheap.ts filterRecipients: typeof to === 'number' => true",
  ],
  'A ballot has one working set (CHP-3).': [
    'protocol/paxos/cheap.ts isPromiseQuorum: working.ballot > latest.ballot => working.ballot >= latest.ballot',
  ],
  'The string "all" also passes the check of the length.': [
    "protocol/paxos/cheap.ts hasRecipients: to === 'all' => false",
  ],
  'A repeated message has the same content, so handling it again changes no result.': [
    'protocol/paxos/cheap.ts onConfigured: asked.confirmedBy.has(from) => false',
    'protocol/paxos/fast.ts onOpenRound: this.#openBallot?.ballot === ballot => false',
    'protocol/paxos/learner.ts onAccepted: before.ballot >= cast.ballot => before.ballot > cast.ballot',
  ],
  'The audience of a pledge counts only if the pledge is broadcast.': [
    'protocol/paxos/cheap.ts step: each.broadcast => true',
  ],
  'A peer that was never heard is not connected, which is checked first.': [
    'protocol/paxos/cheap.ts maintainWorkingSet: heardAt === null => false',
  ],
  'Only saves work: the fast round of the own ballot has acceptances only after this leader has opened it.': [
    'protocol/paxos/fast.ts decideReadySlots: this.#openFrom !== null => true',
    'protocol/paxos/fast.ts decideReadySlots: this.isLeader => true',
  ],
  'Only saves work: the same chain is built again.': [
    'protocol/paxos/fast.ts predictChainFromAccepted: toHex(hash) !== toHex(at(index)?.hash ?? ZERO_HASH) => true',
  ],
  'Opening a ballot changes neither the mempool nor the chain, and each of those changes sets `mayPropose` itself.': [
    'protocol/paxos/fast.ts openFastRound: s.mayPropose = true; => nothing',
  ],
  'A slot with a timer was accepted by a majority. The next ballot is bound there, and opens above it.': [
    'protocol/paxos/fast.ts openFastRound: this.#recoverableSince.clear(); => nothing',
  ],
  'A classic round has one value, so counting the reports finds the same value and holders.': [
    'protocol/paxos/fast.ts pickRequiredValue: !isFast(last.ballot) => false',
  ],
  'If two values have equally many reports, neither was chosen, and either may be proposed (FST-P-1).': [
    'protocol/paxos/fast.ts pickRequiredValue: a < b => a <= b',
    'protocol/paxos/fast.ts pickRequiredValue: a < b => false',
    'protocol/paxos/fast.ts pickRequiredValue: a < b => true',
    'protocol/paxos/fast.ts pickRequiredValue: a < b ? -1 : 1 => false',
  ],
  'Unreachable: `readContext` of Multi-Paxos is never null.': [
    'protocol/paxos/fast.ts readContext: reading === null => false',
  ],
  'The acceptor and the learner hold nothing of the decided slot.': [
    'protocol/paxos/fast.ts proposals: s.chainState.height + 1 => s.chainState.height',
    'protocol/paxos/fast.ts recoverUnchosenSlots: s.chainState.height + 1 => s.chainState.height',
    'protocol/paxos/fast.ts explainWaits: s.chainState.height + 1 => s.chainState.height',
  ],
  'A ballot counts as open only while the replica leads or hears its leader, so the replica is active.': [
    'protocol/paxos/fast.ts explainWaits: !this.active => false',
  ],
  'A leader hears no other leader: it forgets the last one when its election begins, and resigns for a later one.': [
    'protocol/paxos/multi.ts forwardTo: !this.isLeader => true',
  ],
  'The acceptor rejects a ballot below the own one in the same way. An equal ballot cannot come from a peer.': [
    'protocol/paxos/multi.ts onPrepare: this.isLeader && this.proposer.ballot >= ballot => false',
    'protocol/paxos/multi.ts onPrepare: this.isLeader => true',
    'protocol/paxos/multi.ts onPrepare: this.proposer.ballot >= ballot => this.proposer.ballot > ballot',
  ],
  'A proposer that is not idle is in its own ballot. A take-over names a ballot of a peer, so the next check fails.': [
    "protocol/paxos/multi.ts onTakeOver: this.proposer.phase !== 'idle' => false",
  ],
  'A leader accepts each of its proposals, so its acceptor has an open slot too.': [
    'protocol/paxos/multi.ts hasPendingWork: this.proposer.proposals.size > 0 => false',
  ],
};
