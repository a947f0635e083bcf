// Every Prometheus series of the daemon, with its help text. The compiler refuses a name that is not in this table.
// telemetry/metrics.ts registers the series.
//
// The help texts reach users, in each scrape and in the generated reference. Run `npm run docs` after a change. The
// alert rules and the dashboard in deploy/ use the names, so a new name needs a change there too.

export interface SeriesShape {
  readonly type: 'counter' | 'gauge' | 'histogram';
  readonly help: string;
  readonly labels?: readonly string[];
  /** Upper bounds, in the unit of the name. */
  readonly buckets?: readonly number[];
}

const fastSeconds = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5];
export const slowSeconds = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30];
const bytes = [256, 1024, 4096, 16_384, 65_536, 262_144, 1_048_576, 4_194_304, 16_777_216];
const counts = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096];

/** The state of Paxos and Raft. A node has only the series of its protocol, and an observer has none. */
export const consensusGauges = {
  synod_consensus_role: {
    type: 'gauge',
    help: 'Paxos and Raft: is 1 for each role that this replica plays now: `proposer`, `acceptor` or `learner`.',
    labels: ['role'],
  },
  synod_consensus_state: {
    type: 'gauge',
    help:
      "Paxos and Raft: is 1 for this replica's state: `leader`, `follower` or `candidate`. Under Basic Paxos the " +
      'state is `idle`, `preparing` or `proposing`.',
    labels: ['state'],
  },
  synod_consensus_leader: {
    type: 'gauge',
    help: 'Paxos and Raft: is 1 for the leader that this replica is or hears. It is absent while there is none.',
    labels: ['leader'],
  },
  synod_consensus_accepted_height: {
    type: 'gauge',
    help: "Paxos: the highest slot with an accepted or decided value. Raft: the last index of this replica's log.",
  },
  synod_consensus_decided_height: {
    type: 'gauge',
    help: 'Paxos: this replica knows that all slots up to here are chosen. Raft: the commit index.',
  },
  synod_consensus_suspects_leader: {
    type: 'gauge',
    help: 'Paxos and Raft: is 1 while this replica suspects its leader, which may be the replica itself.',
  },
  synod_consensus_last_step_down: {
    type: 'gauge',
    help: 'Paxos and Raft: is 1 for the last leader that has stopped leading, and the reason that this replica knows.',
    labels: ['leader', 'reason'],
  },
  synod_paxos_promised_ballot: { type: 'gauge', help: 'Paxos: the highest ballot that this acceptor has promised.' },
  synod_paxos_working_set: {
    type: 'gauge',
    help: 'Cheap Paxos: is 1 for each member of the latest working set that this replica has recorded.',
    labels: ['main'],
  },
  synod_paxos_one_disk: {
    type: 'gauge',
    help: 'Cheap Paxos: is 1 while the working set has one member, so that acknowledged blocks lie on one disk.',
  },
  synod_paxos_fast_round_open: {
    type: 'gauge',
    help: 'Fast Paxos: is 1 while the fast round is open, and 0 while only the leader proposes.',
  },
  synod_raft_term: { type: 'gauge', help: "Raft: this replica's current term." },
  synod_raft_voted_for: {
    type: 'gauge',
    help: "Raft: is 1 for the candidate that has this replica's vote in the current term. It is absent without a vote.",
    labels: ['candidate'],
  },
} as const satisfies Readonly<Record<string, SeriesShape>>;

/** Every series but prom-client's own about the process (process_*, nodejs_*). */
export const seriesTable = {
  // Read from explain() at each scrape.
  synod_view: {
    type: 'gauge',
    help: 'The view that this replica is in. It rises with each view change. For Paxos and Raft, see synod_paxos_promised_ballot and synod_raft_term.',
  },
  synod_epoch: {
    type: 'gauge',
    help: 'The epoch that this replica is in. It rises with each epoch change.',
  },
  synod_is_primary: {
    type: 'gauge',
    help: 'Is 1 if this replica is the primary (leader) of its view, and 0 otherwise. Basic Paxos has no leader.',
  },
  ...consensusGauges,
  synod_height: {
    type: 'gauge',
    help: 'The height of the last block that this replica has decided. It stands still on a chain without users.',
  },
  synod_stable_height: { type: 'gauge', help: 'The height of the last stable checkpoint, which a quorum has signed.' },
  synod_highest_seen_height: {
    type: 'gauge',
    help: 'The highest height that any peer claims. If it stays above synod_height, this replica may be behind.',
  },
  synod_phase: {
    type: 'gauge',
    help: 'Is 1 for the phase that this replica is in, and 0 for the other phases.',
    labels: ['phase'],
  },
  synod_blocks_in_flight: {
    type: 'gauge',
    help: 'The number of blocks that this replica has accepted and not yet decided.',
  },
  synod_mempool_bundles: {
    type: 'gauge',
    help: 'The number of bundles that wait in the mempool to be ordered.',
  },
  synod_mempool_bytes: { type: 'gauge', help: 'The payload bytes of the bundles that wait in the mempool.' },
  synod_peers_connected: {
    type: 'gauge',
    help: 'The number of other members to which this replica has an authenticated connection.',
  },
  // The alerts and the board in deploy/ take the member's name from this series.
  synod_member_info: { type: 'gauge', help: 'Is always 1. The label gives the name of this node.', labels: ['member'] },
  synod_service: {
    type: 'gauge',
    help: "Is 1 for the code that describes what this node's users get, and 0 for the other codes.",
    labels: ['code'],
  },
  synod_check_failing: {
    type: 'gauge',
    help: 'Is 1 if this check has failed for its holding time. `peer` is the member that it concerns, or is empty.',
    labels: ['check', 'peer'],
  },
  synod_submission_wait_seconds: {
    type: 'gauge',
    help: 'The time for which the oldest submission has waited to be ordered.',
  },
  synod_user_requests_total: {
    type: 'counter',
    help: "Counts the requests of this node's users at both APIs. The result is `served`, or the code of the failure.",
    labels: ['kind', 'result'],
  },
  synod_user_request_seconds: {
    type: 'histogram',
    help: 'The time from the arrival of a request to the answer: a `receipt`, `outcome`, `fate`, `value` or `block`.',
    labels: ['kind'],
  },
  synod_quorum: { type: 'gauge', help: 'The number of members that are needed to order a block.' },
  synod_peer_up: {
    type: 'gauge',
    help: 'Is 1 if the peer is connected and was heard recently, and 0 otherwise.',
    labels: ['peer'],
  },
  synod_peer_height: { type: 'gauge', help: 'The height that the peer claims to have decided.', labels: ['peer'] },
  synod_peer_votes_ratio: {
    type: 'gauge',
    help: "The share of the peer's recent votes that have arrived here, from 0 to 1. It is 1 if none was checked.",
    labels: ['peer'],
  },
  synod_failures_tolerated: {
    type: 'gauge',
    help:
      'The number of voting members that may still fail. At 0, one more failure stops the ordering, or it has ' +
      'already stopped.',
  },
  synod_view_timeout_seconds: {
    type: 'gauge',
    help: 'The current view timeout, after which this replica suspects the primary. It grows while view changes fail.',
  },
  synod_clock_offset_seconds: {
    type: 'gauge',
    help:
      "The time by which this replica's wall clock is ahead of the other members' clocks. It is negative if the " +
      'clock is behind.',
  },
  synod_chain_ahead_seconds: {
    type: 'gauge',
    help:
      "The time by which the chain's time is ahead of the members' clocks. It is 0 while the difference is " +
      'within the allowed drift.',
  },
  synod_waits: {
    type: 'gauge',
    help: 'The number of things that this replica waits for, by kind. `synod why` explains them.',
    labels: ['what'],
  },
  synod_quarantined: {
    type: 'gauge',
    help: 'Is 1 while this replica does not vote because it may have forgotten votes (quarantine), and 0 otherwise.',
  },
  synod_observer_cut_off: {
    type: 'gauge',
    help: 'Is 1 while this node is an observer that reaches too few members to take transactions, and 0 otherwise.',
  },
  synod_relayed_bundles_total: {
    type: 'counter',
    help: 'Counts the copies of bundles that this observer has sent to other nodes, at the `first` attempt or `later`.',
    labels: ['attempt'],
  },
  synod_queue_dropped_total: {
    type: 'counter',
    help: 'Counts frames from peers that were dropped because the queue for incoming frames was full.',
    labels: ['queue'],
  },
  synod_view_changes_total: {
    type: 'counter',
    help:
      'Counts the view changes that this replica has begun, except those that move the primary nearer to the ' +
      'users. Under Paxos and Raft, it counts the ballots or elections that this replica has begun.',
  },
  synod_step_downs_total: {
    type: 'counter',
    help: 'Paxos and Raft: counts how often this replica has stopped leading, by reason.',
    labels: ['reason'],
  },
  synod_paxos_collisions_total: {
    type: 'counter',
    help: 'Fast Paxos: counts the slots in which values have collided, and which this replica has settled as the leader.',
  },
  synod_primary_late_seconds: {
    type: 'gauge',
    help:
      'The time for which the primary was late, less half of the time for which it was not. Near 15 view ' +
      'timeouts, this replica suspects the primary.',
  },

  // The loop.
  synod_blocks_decided_total: { type: 'counter', help: 'Counts the blocks that this replica has decided.' },
  synod_bundles_decided_total: {
    type: 'counter',
    help: 'Counts the bundles in decided blocks.',
  },
  synod_transactions_decided_total: {
    type: 'counter',
    help: 'Counts the transactions in decided blocks. Its rate is the throughput of the chain.',
  },
  synod_payload_decided_bytes_total: {
    type: 'counter',
    help: 'Counts the payload bytes of the bundles in decided blocks.',
  },
  synod_phase_seconds: {
    type: 'histogram',
    help:
      'Measures the time between two phases of a block: proposed-to-prepared, prepared-to-decided, ' +
      'proposed-to-decided.',
    labels: ['phase'],
    buckets: slowSeconds,
  },
  synod_stalled_seconds_total: {
    type: 'counter',
    help:
      'Counts the time for which this replica itself was stalled, by its event loop or by a synced write. If it ' +
      'grows, check the load and the disk of this host.',
    labels: ['what'],
  },
  synod_step_seconds: {
    type: 'histogram',
    help: 'Measures the time of one step of the consensus core.',
    buckets: fastSeconds,
  },
  synod_step_inputs: {
    type: 'histogram',
    help: 'Measures how many inputs, such as messages and bundles, one step of the consensus core takes.',
    buckets: counts,
  },
  synod_verify_seconds: {
    type: 'histogram',
    help: 'Measures the time to verify one message from a peer: its signature and the certificates in it.',
    labels: ['kind'],
    buckets: fastSeconds,
  },
  synod_refusals_total: {
    type: 'counter',
    help: 'Counts messages from peers that were refused as invalid. An honest peer of the same version sends none.',
    labels: ['code', 'kind'],
  },
  synod_admissions_total: {
    type: 'counter',
    help: "Counts the mempool's answers to submitted bundles, by code. `pooled` means that the bundle was accepted.",
    labels: ['code'],
  },
  synod_evidence_total: {
    type: 'counter',
    help: 'Counts how often this replica has found evidence against the peer, repetitions ' + 'included.',
    labels: ['peer'],
  },
  synod_evidence_kept: {
    type: 'gauge',
    help:
      "The number of pieces of evidence against the peer on disk. Above 0, the peer's " +
      'key has signed conflicting statements.',
    labels: ['peer'],
  },
  synod_events_total: {
    type: 'counter',
    help: 'Counts the events of the consensus core, such as entering a view, by type.',
    labels: ['type'],
  },
  synod_guard_refusals_total: {
    type: 'counter',
    help: 'Counts the messages that the vote guard refused to sign.',
    labels: ['code'],
  },

  // Disk.
  synod_log_write_seconds: {
    type: 'histogram',
    help: 'Measures the time of one synced write of the log. Votes wait for these writes.',
    buckets: fastSeconds,
  },
  synod_log_write_bytes: {
    type: 'histogram',
    help: 'Measures the size of one synced write of the log.',
    buckets: bytes,
  },
  synod_log_missing_blocks: {
    type: 'gauge',
    help:
      'The number of blocks that the log should keep but lacks. The node fetches them from other nodes in the ' +
      'background.',
  },
  synod_log_lowest_height: { type: 'gauge', help: 'The height of the lowest decided block that the log still keeps.' },
  synod_log_sealing_backlog_blocks: {
    type: 'gauge',
    help: 'The number of old blocks that wait to move into segment files. It falls to 0 while an older log is migrated.',
  },
  synod_log_bytes: { type: 'gauge', help: 'The bytes that the log takes on disk.' },
  synod_disk_free_bytes: { type: 'gauge', help: 'The free bytes on the volume of the data directory.' },
  synod_disk_days_to_full: {
    type: 'gauge',
    help:
      'The days until the volume of the data directory is full, at the pace of the last hour. It is +Inf if the ' +
      'volume does not fill.',
  },
  synod_disk_low: {
    type: 'gauge',
    help: 'Is 1 while this replica tells the other members that its disk is nearly full, and 0 otherwise.',
  },
  synod_damaged: {
    type: 'gauge',
    help: 'Is 1 while this part of the node is recorded as damaged.',
    labels: ['part'],
  },
  synod_damage_age_seconds: {
    type: 'gauge',
    help: 'The time since damage was last found or healed at this node. It is +Inf if there never was any.',
  },
  synod_scrub_passes_total: {
    type: 'counter',
    help: 'The passes over all stored data that the scrubber has completed.',
  },
  synod_scrub_age_seconds: {
    type: 'gauge',
    help: "The time since the scrubber completed its last pass over all stored data, or else since the node's start.",
  },
  synod_backup_age_seconds: {
    type: 'gauge',
    help: 'The age of the last backup with the log. If there is none, it is +Inf for a member, and 0 for an observer.',
  },
  synod_guard_write_seconds: {
    type: 'histogram',
    help: 'Measures the time of one synced write of the vote guard. Votes wait for these ' + 'writes.',
    buckets: fastSeconds,
  },
  synod_recorder_bytes_total: { type: 'counter', help: 'Counts the bytes that the flight recorder has written.' },
  synod_recorder_missed_total: {
    type: 'counter',
    help: 'Counts the steps that the flight recorder has left out, by reason. Those steps cannot be replayed.',
    labels: ['why'],
  },
  synod_recorder_errors_total: {
    type: 'counter',
    help: 'Counts the failures of the flight recorder. They do not affect the replica.',
    labels: ['code'],
  },
  synod_recorder_keyframe_seconds: {
    type: 'histogram',
    help: 'Measures the time of one keyframe of the core, with which a segment of the flight recorder begins.',
    buckets: fastSeconds,
  },

  // Transport.
  synod_peer_duplicate: {
    type: 'gauge',
    help: "Is 1 while two processes use the peer's key. Stop one of them, because they can sign conflicting votes.",
    labels: ['peer'],
  },
  synod_peer_throttled: {
    type: 'gauge',
    help: 'Is 1 while this replica throttles the peer, because the peer asks for more than its share of time.',
    labels: ['peer'],
  },
  synod_uplink_full: {
    type: 'gauge',
    help: "Is 1 while this replica's uplink is measured to be full. Submissions then wait in the APIs.",
  },
  synod_uplink_slow: { type: 'gauge', help: "Is 1 while this replica's uplink is measured below `uplinkMbit`." },
  synod_transport_connections: {
    type: 'gauge',
    help: 'The number of open sockets that have come in on the port for members and clients.',
  },
  synod_transport_connections_unauthenticated: {
    type: 'gauge',
    help: 'The number of incoming sockets whose handshake has not finished.',
  },
  synod_transport_clients: {
    type: 'gauge',
    help: 'The number of clients of the SDK that have finished their handshake and have a connection slot.',
  },
  synod_transport_connections_refused_total: {
    type: 'counter',
    help: 'Counts incoming connections that were closed for lack of a slot, or because their handshake took too long.',
    labels: ['code'],
  },
  synod_transport_handshakes_refused_total: {
    type: 'counter',
    help: 'Counts the handshakes that failed, by direction and reason.',
    labels: ['direction', 'code'],
  },
  synod_transport_frames_in_total: {
    type: 'counter',
    help: 'Counts the frames received, by channel: `vote` and `bulk` for peers, and `client`.',
    labels: ['channel'],
  },
  synod_transport_bytes_in_total: {
    type: 'counter',
    help: 'Counts the bytes of the frames received, by channel.',
    labels: ['channel'],
  },
  synod_transport_frames_out_total: {
    type: 'counter',
    help: 'Counts the frames sent, by channel: `vote` and `bulk` for peers, and `client`.',
    labels: ['channel'],
  },
  synod_transport_bytes_out_total: {
    type: 'counter',
    help: 'Counts the bytes of the frames sent, by channel and kind of message.',
    labels: ['channel', 'kind'],
  },
  synod_transport_frames_dropped_total: {
    type: 'counter',
    help:
      'Counts frames for peers that were dropped because the peer was disconnected or its queue was full. The ' +
      'core retransmits important messages.',
    labels: ['channel'],
  },
  synod_transport_throttled_total: {
    type: 'counter',
    help: 'Counts how often a connection exceeded its rate, and was not read for the rest of a second.',
    labels: ['channel'],
  },
  synod_transport_dials_total: {
    type: 'counter',
    help: 'Counts the attempts to connect to a peer. It keeps growing while a peer is unreachable.',
    labels: ['channel'],
  },
  synod_transport_disconnects_total: {
    type: 'counter',
    help: 'Counts how often the connection to the peer has ended.',
    labels: ['peer'],
  },
  synod_transport_shutdowns_total: {
    type: 'counter',
    help: 'Counts the connections that ended because the peer shut down in good order.',
  },
  synod_build_info: {
    type: 'gauge',
    help: 'Is always 1. The labels give the version, its wire and log formats, and the highest rules that it knows.',
    labels: ['version', 'wire_min', 'wire_max', 'log', 'rules'],
  },
  synod_transport_punished_total: {
    type: 'counter',
    help: 'Counts how often the peer was disconnected and refused for a while, because it broke the protocol.',
    labels: ['peer'],
  },
  synod_transport_overloads_total: {
    type: 'counter',
    help:
      "Counts how often this replica paused reading from a peer, because it could not take more of that peer's " +
      'frames.',
  },
  synod_transport_peers_connected: { type: 'gauge', help: 'The number of peers whose connection for votes is up.' },
  synod_transport_queue_frames: {
    type: 'gauge',
    help:
      'The number of frames that wait to be sent to the peer. If it stays high, the peer or the path to it is ' +
      'too slow.',
    labels: ['peer', 'channel'],
  },
  synod_transport_queue_bytes: {
    type: 'gauge',
    help: 'The bytes that wait to be sent to the peer.',
    labels: ['peer', 'channel'],
  },
  synod_transport_other_total: {
    type: 'counter',
    help:
      'Counts events of the transport that got no series of their own, because there were too many sets of ' +
      'labels.',
  },
  synod_queue_depth: {
    type: 'gauge',
    help:
      'The number of entries that wait in a queue of the replica: `frames` from peers, `inputs` for the core, or ' +
      '`records` for the log.',
    labels: ['queue'],
  },
  synod_queue_bytes: {
    type: 'gauge',
    help: 'The bytes of the frames from peers that wait to be verified.',
    labels: ['queue'],
  },

  // Gateway and HTTP API.
  synod_client_connections: {
    type: 'gauge',
    help: 'The number of authenticated connections that the client API serves.',
  },
  synod_client_frames_total: {
    type: 'counter',
    help: 'Counts the frames from clients of the SDK, by kind.',
    labels: ['kind'],
  },
  synod_answer_bugs_total: {
    type: 'counter',
    help: 'Counts the answers to clients that a bug has prevented. The node goes on, and logs `answer-bug`.',
  },
  synod_client_refusals_total: {
    type: 'counter',
    help:
      'Counts the malformed bundles from clients of the SDK, and the connections that the client API has closed, ' +
      'by reason.',
    labels: ['code'],
  },
  synod_bundles_waiting: {
    type: 'gauge',
    help: 'The number of bundles for whose receipt a client of the SDK or an HTTP request waits.',
  },
  synod_receipts_sent_total: {
    type: 'counter',
    help: 'Counts the receipts sent to clients of the SDK: `live` for a new block, `stored` for a retry, or `query`.',
    labels: ['source'],
  },
  synod_follow_streams: { type: 'gauge', help: 'The number of open streams on which clients follow the chain.' },
  synod_followed_blocks_total: { type: 'counter', help: 'Counts the blocks sent to clients that follow the chain.' },
  synod_reader_lag_transactions: {
    type: 'gauge',
    help: "The number of transactions that this token's reader of /v1/deliver has not processed yet (consumer lag).",
    labels: ['token'],
  },
  synod_reader_lag_seconds: {
    type: 'gauge',
    help: "The age of the oldest transaction that this token's reader has not processed yet, or 0.",
    labels: ['token'],
  },
  synod_reader_silent_seconds: {
    type: 'gauge',
    help: "The time since this token's reader last asked for a page.",
    labels: ['token'],
  },
  synod_http_certificate_problem: {
    type: 'gauge',
    help: "Is 1 while clients cannot use the HTTP API's certificate, while it or its issuer expires soon, while its chain is outdated, or while its files cannot be reloaded.",
  },
  synod_http_connections: { type: 'gauge', help: 'The number of open connections of the HTTP API.' },
  synod_http_requests_total: {
    type: 'counter',
    help: 'Counts the answered HTTP requests, by route and status.',
    labels: ['route', 'status'],
  },
  synod_http_request_seconds: {
    type: 'histogram',
    help:
      'Measures the time from an HTTP request to its answer. For a submission, that includes the wait for its ' +
      'block.',
    labels: ['route'],
    buckets: slowSeconds,
  },

  // The application.
  synod_app_height: {
    type: 'gauge',
    help:
      'The height of the last block that the application has executed. If it stays below synod_height, the ' +
      'application is behind.',
  },
  synod_app_up: {
    type: 'gauge',
    help:
      'Is 1 if the application runs, and is neither far behind nor diverged. A node without an application lacks ' +
      'this series.',
  },
  synod_app_certified_height: {
    type: 'gauge',
    help: 'The last height at which a quorum has signed the same state of the application.',
  },
  synod_app_uncertified_seconds: {
    type: 'gauge',
    help:
      "The time for which an executed block above synod_app_certified_height has waited for a quorum's " +
      'signatures.',
  },
  synod_app_diverged: {
    type: 'gauge',
    help:
      "Is 1 if so many members sign other state hashes that this node's hash can get no quorum. `synod why` " +
      'names the members.',
  },
  synod_app_restarts_total: {
    type: 'counter',
    help: 'Counts the restarts of the application after a failure or a hang.',
  },
  synod_app_debt_seconds: {
    type: 'gauge',
    help: "The longest debt of a queue of the EVM. The application's log names the queue and the kind.",
  },
  synod_app_execute_seconds_total: {
    type: 'counter',
    help:
      'Counts the time that the application has spent executing blocks. At a rate near 1, the application limits ' +
      'the throughput.',
  },

  // This process.
  synod_event_loop_delay_seconds: {
    type: 'gauge',
    help: 'The delay of the event loop since the last scrape, by quantile. Votes and answers are late by as much.',
    labels: ['quantile'],
  },
} as const satisfies Readonly<Record<string, SeriesShape>>;

type Table = typeof seriesTable;
type InMillis<Name> = Name extends `${infer Stem}_seconds` ? `${Stem}_ms` : Name;

/** The names of the series of one type. A time is reported in milliseconds, under a name that ends in `_ms`. */
export type SeriesName<Type extends SeriesShape['type']> = InMillis<
  { [Name in keyof Table]: Table[Name]['type'] extends Type ? Name : never }[keyof Table]
>;
