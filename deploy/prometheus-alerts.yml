# Alert rules for synod (docs/how-to/monitor.md). `member` is the replica that reports, and `peer` is the member that it reports about.
groups:
  - name: synod
    rules:
      - alert: SynodReplicaDown
        expr: >-
          (up == 0)
          * on (job, instance) group_left (member) last_over_time(synod_member_info[1d])
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.member }} cannot be scraped"
          description: "Run `synod doctor` on its host, and start the replica."

      - alert: SynodMemberAway
        expr: >-
          (synod_peer_up == 0)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} is away, says {{ $labels.member }}"
          description: "Start the member, or repair the network, before another one fails."

      - alert: SynodNoQuorum
        expr: >-
          (synod_peer_up == 0 and on (job, instance) (sum by (job, instance) (synod_peer_up) + 1 < on (job, instance) synod_quorum))
          * on (job, instance) group_left (member) synod_member_info
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.member }} has no quorum, and misses {{ $labels.peer }}"
          description: "Run `synod why`, and start the members that it names."

      - alert: SynodNothingOrdered
        expr: >-
          (min_over_time(synod_pool_bundles[1m]) > 0 and changes(synod_height[1m]) == 0)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Transactions wait at {{ $labels.member }}, and no block is decided"
          description: "Run `synod why`."

      - alert: SynodDuplicateProcess
        expr: >-
          (synod_peer_duplicate == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "Two processes use the key of {{ $labels.peer }}, says {{ $labels.member }}"
          description: "`synod why` shows their addresses. Stop one, or replace the key."

      - alert: SynodPeerHeldBack
        expr: >-
          (synod_peer_held_back == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} asks for more than its share, says {{ $labels.member }}"
          description: "If that member neither catches up nor forwards for many clients, it is faulty."

      - alert: SynodUplinkFull
        expr: >-
          (synod_uplink_full == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The uplink of {{ $labels.peer }} is full, says {{ $labels.member }}"
          description: "Nothing is broken, but transactions may wait or be refused. Add bandwidth, or submit through other members."

      - alert: SynodEvidence
        expr: >-
          (synod_evidence_kept > 0 and on (job, instance, peer) synod_peer_up)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.peer }} signed contradicting statements, says {{ $labels.member }}"
          description: "Verify the proof with `synod evidence`, and replace the member."

      - alert: SynodMemberNotVoting
        expr: >-
          (synod_peer_votes_ratio < 0.5 and synod_peer_up == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} answers but rarely votes, says {{ $labels.member }}"
          description: "Look at the log of that member."

      - alert: SynodBehind
        expr: >-
          (synod_highest_seen_height - synod_height > 100)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} is behind"
          description: "Run `synod why`."

      - alert: SynodQuarantined
        expr: >-
          (synod_quarantined == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} is still in quarantine"
          description: "Run `synod why`."

      - alert: SynodViewChanges
        expr: >-
          (increase(synod_view_changes_total[15m]) > 5)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} changes views often"
          description: "Run `synod doctor` on each host."

      - alert: SynodClockOff
        expr: >-
          (abs(synod_clock_offset_seconds) > 2)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.member }} differs from the others"
          description: "Run NTP."

      - alert: SynodDiskLow
        expr: >-
          (synod_disk_low == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.member }} is nearly full"
          description: "Enlarge the volume, or lower retainMiB."

      - alert: SynodDiskFilling
        expr: >-
          (synod_disk_days_to_full < 7)
          * on (job, instance) group_left (member) synod_member_info
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.member }} will be full within a week"
          description: "Enlarge the volume, or set retainMiB."

      - alert: SynodApplicationDiverged
        expr: >-
          (synod_app_diverged == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "The application of {{ $labels.member }} differs from the others"
          description: "Run `synod app check`."
