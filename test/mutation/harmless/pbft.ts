// Planted mistakes in PBFT that do no harm: each reason with the mistakes that it explains.

export const pbft: Readonly<Record<string, readonly string[]>> = {
  '`isConflictingNewView` makes the same check.': [
    'protocol/pbft/accuse.ts checkNewViewForConflicts: s.view.newView !== null => true',
  ],
  '`deniesCommit` is false for a view-change that is not above the view of the commit.': [
    'protocol/pbft/accuse.ts checkViewChangeForConflicts: message.view > s.view.number => true',
    'protocol/pbft/accuse.ts checkViewChangeForConflicts: message.view > s.view.number => message.view >= s.view.number',
  ],
  '`extendChainToViewBase` drops a base at or below the decided head in the same step.': [
    'protocol/pbft/voting.ts setPendingViewBase: base.certificate.height > s.chainState.height => true',
    'protocol/pbft/voting.ts setPendingViewBase: base.certificate.height > s.chainState.height => base.certificate.height >= s.chainState.height',
  ],
  'Between views there are no proposals and no counted votes.': [
    "protocol/pbft/normal-case.ts acceptProposals: s.view.mode !== 'active' => false",
    "protocol/pbft/normal-case.ts fetchWithheldBlocks: s.view.mode !== 'active' => false",
  ],
  'If the view has changed, this message has opened it: the other half of the condition holds.': [
    'protocol/pbft/pbft.ts onMessage: s.view.number !== before => false',
  ],
  'A replica votes only in an active view, and never asks for that view afterwards.': [
    "protocol/pbft/pbft.ts onOwnPledge: s.view.mode !== 'active' => false",
  ],
  'In quarantine a replica opens no view and ignores messages of its own key. View 0 is above no terms.': [
    'protocol/pbft/quarantine.ts advanceQuarantine: isPrimary(s) => false',
  ],
  'Both branches give the same value if the two sides are equal.': [
    'protocol/pbft/voting.ts recordQuarantineAnswer: proof.height > quarantine.proven => proof.height >= quarantine.proven',
  ],
  'A view that is only asked for has no new-view and no accepted blocks.': [
    "protocol/pbft/recover.ts recoverReplicaState: s.view.mode !== 'active' => false",
  ],
  'Here the marks are not above the view. So the key has led this very view, and is its primary.': [
    'protocol/pbft/recover.ts hasLedView: primaryOf(s, view) === s.self => true',
  ],
  'The chain is empty while the base is missing.': [
    'protocol/pbft/pbft.ts advanceConsensus: s.view.base === null => true',
  ],
  'The own request of a replica is never above its view.': [
    'protocol/pbft/view-change.ts leaveViewIfPrimaryResigned: isPrimary(s) => false',
  ],
  'A new view begins without the flag, and between views there is no chain to contradict.': [
    "protocol/pbft/view-change.ts leaveViewIfContradicted: s.view.mode === 'active' => true",
  ],
  '`startViewChange` does nothing in quarantine.': [
    'protocol/pbft/view-change.ts leaveViewIfPrimaryGuilty: s.quarantine !== null => false',
  ],
  '`commitPledged` holds no decided height.': [
    'protocol/pbft/message-triage.ts isPrepareForOtherBlock: height <= s.chainState.height => false',
    'protocol/pbft/message-triage.ts isPrepareForOtherBlock: height <= s.chainState.height => height < s.chainState.height',
  ],
  'The other votes come here only if their own block has a quorum, so no other block has one.': [
    "protocol/pbft/message-triage.ts isPrepareForOtherBlock: kind !== 'prepare' => false",
    'protocol/pbft/message-triage.ts isPrepareForOtherBlock: s.view.commitPledged.has(height) => true',
  ],
  '`enterView` has noted the certificate of a decided base, so the check against the head certificate skips that base.':
    ["protocol/pbft/voting.ts firstVotedHeight: base.kind === 'prepared' => true"],
  'The path to the decided head is empty. Another block there trips an assertion only if more than f replicas are faulty.':
    [
      'protocol/pbft/new-view.ts extendChainToViewBase: certificate.height <= s.chainState.height => certificate.height < s.chainState.height',
      'protocol/pbft/new-view.ts catchUpToCommitCertificate: distance <= 0 => distance < 0',
    ],
  '`onMessage` has already dropped messages of the own key.': [
    'protocol/pbft/normal-case.ts onPrePrepare: sender === s.self => false',
  ],
  'The head certificate is that of the decided head, so `catchUpToCommitCertificate` does nothing. The same check follows it.':
    ['protocol/pbft/pbft.ts advanceConsensus: s.chainState.ended !== null => false'],
  'The check only saves work: the next step would accept the same proposals.': [
    'protocol/pbft/pbft.ts advanceConsensus: wasFull => true',
  ],
  'Nothing counts or retransmits a request for the active view, and `startViewChange` drops it.': [
    "protocol/pbft/pbft.ts onOwnPledge: s.view.mode !== 'changing' => false",
  ],
  'The two views differ here.': [
    'protocol/pbft/pbft.ts isProtocolMessageUseful: message.view > s.view.number => message.view >= s.view.number',
  ],
  '`createPbftState` makes an entry for every other member.': [
    'protocol/pbft/message-triage.ts statusNeedsStep: known === undefined => false',
  ],
};
