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

/** Every series but prom-client's own about the process (process_*, nodejs_*). */
export const seriesTable = {
  // Read from explain() at each scrape.
  synod_view: { type: 'gauge', help: 'View this replica is in.' },
  synod_epoch: { type: 'gauge', help: 'Epoch this replica is in.' },
  synod_is_primary: { type: 'gauge', help: '1 if this replica is the primary of its view.' },
  synod_height: { type: 'gauge', help: 'Height of the last decided block.' },
  synod_stable_height: { type: 'gauge', help: 'Height of the last stable checkpoint.' },
  synod_highest_seen_height: { type: 'gauge', help: 'Highest height that any peer claims.' },
  synod_phase: { type: 'gauge', help: '1 for the phase this replica is in, 0 for the others.', labels: ['phase'] },
  synod_blocks_in_flight: { type: 'gauge', help: 'Blocks accepted and not yet decided.' },
  synod_pool_bundles: { type: 'gauge', help: 'Admitted bundles that wait to be ordered.' },
  synod_pool_bytes: { type: 'gauge', help: 'Payload bytes of the admitted bundles.' },
  synod_peers_connected: { type: 'gauge', help: 'Other replicas with an authenticated connection.' },
  // [OPS-7] The alerts and the board in deploy/ take the member's name from this series.
  synod_member_info: { type: 'gauge', help: 'Always 1. The label is the name of this node.', labels: ['member'] },
  synod_service: {
    type: 'gauge',
    help: "1 for what users get, by this node's verdict; 0 for the other codes.",
    labels: ['code'],
  },
  synod_submission_wait_seconds: { type: 'gauge', help: 'How long the oldest submission has waited.' },
  synod_submissions_refused_total: {
    type: 'counter',
    help: 'Submissions that were refused without any fault of their sender.',
    labels: ['code'],
  },
  synod_quorum: { type: 'gauge', help: 'Members that are needed to order a block.' },
  synod_peer_up: { type: 'gauge', help: '1 if a peer is connected and was heard recently.', labels: ['peer'] },
  synod_peer_height: { type: 'gauge', help: 'Height that a peer claims.', labels: ['peer'] },
  synod_peer_votes_ratio: {
    type: 'gauge',
    help: 'Share of the recent places for which the votes of a peer arrived; 1 if none was checked.',
    labels: ['peer'],
  },
  synod_failures_tolerated: {
    type: 'gauge',
    help: 'How many more replicas may fail, counted from those that vote.',
  },
  synod_view_timeout_seconds: { type: 'gauge', help: 'Current view timeout, back-off included.' },
  synod_clock_offset_seconds: {
    type: 'gauge',
    help: "How far this replica's wall clock is ahead of the others'; negative: behind them.",
  },
  synod_chain_ahead_seconds: {
    type: 'gauge',
    help: 'How far the chain is ahead of the clocks; 0: not by more than the drift.',
  },
  synod_waits: { type: 'gauge', help: 'Things this replica waits for, by what they are.', labels: ['what'] },
  synod_quarantined: { type: 'gauge', help: '1 while this replica does not vote, because it lost its state.' },
  synod_queue_dropped_total: { type: 'counter', help: 'Frames of peers dropped at a full queue.', labels: ['queue'] },
  synod_view_changes_total: {
    type: 'counter',
    help: 'View changes begun, except those that move the lead nearer to the users.',
  },
  synod_primary_late_seconds: {
    type: 'gauge',
    help: 'The time for which the primary was late, less half of the other time. Near 15 view timeouts the replica suspects it.',
  },

  // The loop.
  synod_blocks_decided_total: { type: 'counter', help: 'Blocks decided.' },
  synod_bundles_decided_total: { type: 'counter', help: 'Bundles in decided blocks.' },
  synod_transactions_decided_total: { type: 'counter', help: 'Transactions in decided blocks.' },
  synod_payload_decided_bytes_total: { type: 'counter', help: 'Payload bytes of the bundles in decided blocks.' },
  synod_phase_seconds: {
    type: 'histogram',
    help: 'Time between two phases of a block: proposed-to-prepared, prepared-to-decided, proposed-to-decided.',
    labels: ['phase'],
    buckets: slowSeconds,
  },
  synod_stalled_seconds_total: {
    type: 'counter',
    help: 'Time in which this replica itself was held up: by its event loop, or by a synced write.',
    labels: ['what'],
  },
  synod_step_seconds: { type: 'histogram', help: 'One step of the core.', buckets: fastSeconds },
  synod_step_inputs: { type: 'histogram', help: 'Inputs of one step of the core.', buckets: counts },
  synod_verify_seconds: {
    type: 'histogram',
    help: 'Checking one message: its signature and the certificates in it.',
    labels: ['kind'],
    buckets: fastSeconds,
  },
  synod_refusals_total: { type: 'counter', help: 'Refused messages from peers.', labels: ['code', 'kind'] },
  synod_admissions_total: { type: 'counter', help: 'Verdicts on bundles.', labels: ['code'] },
  synod_evidence_total: { type: 'counter', help: 'Proofs of misbehaviour of a replica, as seen.', labels: ['peer'] },
  synod_evidence_kept: { type: 'gauge', help: 'Proofs of misbehaviour of a replica on disk.', labels: ['peer'] },
  synod_events_total: { type: 'counter', help: 'Events of the core.', labels: ['type'] },
  synod_guard_refusals_total: { type: 'counter', help: 'Messages that the guard refused.', labels: ['code'] },

  // Disk.
  synod_log_write_seconds: { type: 'histogram', help: 'One synced write of the log.', buckets: fastSeconds },
  synod_log_write_bytes: { type: 'histogram', help: 'Bytes of one synced write of the log.', buckets: bytes },
  synod_log_missing_blocks: { type: 'gauge', help: 'Blocks in gaps of the log, which the retention asks for.' },
  synod_log_lowest_height: { type: 'gauge', help: 'Lowest decided block that is still kept.' },
  synod_log_bytes: { type: 'gauge', help: 'Bytes that the log takes on disk.' },
  synod_disk_free_bytes: { type: 'gauge', help: 'Free bytes on the volume of the data directory.' },
  synod_disk_days_to_full: { type: 'gauge', help: 'Days until that volume is full, at the pace of the last hour.' },
  synod_disk_low: { type: 'gauge', help: '1 while this replica tells the others that its disk is nearly full.' },
  synod_backup_age_seconds: {
    type: 'gauge',
    help: 'Age of the last backup; +Inf if none is noted, 0 for an observer.',
  },
  synod_guard_write_seconds: { type: 'histogram', help: 'One synced write of the sign mark.', buckets: fastSeconds },
  synod_recorder_bytes_total: { type: 'counter', help: 'Bytes written by the flight recorder.' },
  synod_recorder_missed_total: { type: 'counter', help: 'Steps that the flight recorder left out.', labels: ['why'] },
  synod_recorder_errors_total: { type: 'counter', help: 'Failures of the flight recorder.', labels: ['code'] },
  synod_recorder_snapshot_seconds: {
    type: 'histogram',
    help: 'One snapshot of the core, for a new segment of the flight recorder.',
    buckets: fastSeconds,
  },

  // Transport.
  synod_peer_duplicate: { type: 'gauge', help: '1 while two processes use the key of a peer.', labels: ['peer'] },
  synod_peer_throttled: { type: 'gauge', help: '1 while a peer asks for more than its share.', labels: ['peer'] },
  synod_uplink_full: { type: 'gauge', help: "1 while this replica's uplink stays full." },
  synod_transport_connections: { type: 'gauge', help: 'Open sockets of the listener.' },
  synod_transport_connections_unauthenticated: { type: 'gauge', help: 'Sockets whose handshake is not finished.' },
  synod_transport_clients: { type: 'gauge', help: 'Clients after their handshake.' },
  synod_transport_connections_refused_total: { type: 'counter', help: 'Connections turned away.', labels: ['code'] },
  synod_transport_handshakes_refused_total: {
    type: 'counter',
    help: 'Handshakes that failed.',
    labels: ['direction', 'code'],
  },
  synod_transport_frames_in_total: { type: 'counter', help: 'Frames received.', labels: ['lane'] },
  synod_transport_bytes_in_total: { type: 'counter', help: 'Bytes received.', labels: ['lane'] },
  synod_transport_frames_out_total: { type: 'counter', help: 'Frames sent.', labels: ['lane'] },
  synod_transport_bytes_out_total: { type: 'counter', help: 'Bytes sent.', labels: ['lane'] },
  synod_transport_frames_dropped_total: { type: 'counter', help: 'Frames dropped for a full queue.', labels: ['lane'] },
  synod_transport_throttled_total: { type: 'counter', help: 'Times a flood was throttled.', labels: ['lane'] },
  synod_transport_dials_total: { type: 'counter', help: 'Attempts to connect to a peer.', labels: ['lane'] },
  synod_transport_disconnects_total: { type: 'counter', help: 'Connections to a peer that ended.', labels: ['peer'] },
  synod_transport_shutdowns_total: { type: 'counter', help: 'Connections to a peer that ended because it shut down.' },
  synod_build_info: {
    type: 'gauge',
    help: 'Always 1. The labels give the version, its formats and the highest rules that it knows.',
    labels: ['version', 'wire_min', 'wire_max', 'log', 'rules'],
  },
  synod_transport_punished_total: { type: 'counter', help: 'Peers cut off for a broken rule.', labels: ['peer'] },
  synod_transport_overloads_total: { type: 'counter', help: 'Times the reading of a lane was paused.' },
  synod_transport_peers_connected: { type: 'gauge', help: 'Peers with a vote lane.' },
  synod_transport_queue_frames: { type: 'gauge', help: 'Frames that wait for a peer.', labels: ['peer', 'lane'] },
  synod_transport_queue_bytes: { type: 'gauge', help: 'Bytes that wait for a peer.', labels: ['peer', 'lane'] },
  synod_transport_other_total: { type: 'counter', help: 'Events of series beyond the bound.' },
  synod_queue_depth: { type: 'gauge', help: 'Entries of a queue of the loop.', labels: ['queue'] },
  synod_queue_bytes: { type: 'gauge', help: 'Bytes of a queue of the loop.', labels: ['queue'] },

  // Gateway and HTTP API.
  synod_client_connections: { type: 'gauge', help: 'Authenticated client connections.' },
  synod_client_frames_total: { type: 'counter', help: 'Frames from clients.', labels: ['kind'] },
  synod_client_refusals_total: { type: 'counter', help: 'Frames from clients that were refused.', labels: ['code'] },
  synod_bundles_waiting: { type: 'gauge', help: 'Bundles whose receipt some client waits for.' },
  synod_receipts_sent_total: { type: 'counter', help: 'Receipts sent to clients.', labels: ['source'] },
  synod_submit_seconds: { type: 'histogram', help: 'Time from submission to receipt.', buckets: slowSeconds },
  synod_follow_streams: { type: 'gauge', help: 'Open follow streams.' },
  synod_followed_blocks_total: { type: 'counter', help: 'Blocks sent to followers.' },
  synod_http_connections: { type: 'gauge', help: 'Open connections of the HTTP API.' },
  synod_http_requests_total: {
    type: 'counter',
    help: 'HTTP requests, by route and status.',
    labels: ['route', 'status'],
  },
  synod_http_request_seconds: { type: 'histogram', help: 'HTTP requests.', labels: ['route'], buckets: slowSeconds },

  // The application.
  synod_app_height: { type: 'gauge', help: 'Height of the last block that the application has executed.' },
  synod_app_up: { type: 'gauge', help: '1 if the application runs, and is neither far behind nor diverged.' },
  synod_app_certified_height: { type: 'gauge', help: 'Last height at which a quorum has signed the same state.' },
  synod_app_uncertified_seconds: { type: 'gauge', help: 'How long the executed block above that height has waited.' },
  synod_app_diverged: { type: 'gauge', help: '1 if so many members sign other hashes that this one gets no quorum.' },
  synod_app_restarts_total: { type: 'counter', help: 'Restarts of the application after a failure or a hang.' },
  synod_app_execute_seconds_total: { type: 'counter', help: 'Time that the application has spent on blocks.' },

  // This process.
  synod_event_loop_delay_seconds: {
    type: 'gauge',
    help: 'Delay of the event loop since the last scrape.',
    labels: ['quantile'],
  },
} as const satisfies Readonly<Record<string, SeriesShape>>;

type Table = typeof seriesTable;
type InMillis<Name> = Name extends `${infer Stem}_seconds` ? `${Stem}_ms` : Name;

/** The names of the series of one type. A time is reported in milliseconds, under a name that ends in `_ms`. */
export type SeriesName<Type extends SeriesShape['type']> = InMillis<
  { [Name in keyof Table]: Table[Name]['type'] extends Type ? Name : never }[keyof Table]
>;
