# Alert rules for synod (docs/how-to/monitor.md). `member` is the replica that reports, and `peer` is the member that it reports about.
groups:
  - name: synod
    rules:
      # Only the first four rules page: users are not served, or nobody can tell. A cause alone is a warning.
      - alert: SynodUsersNotServed
        expr: >-
          (sum by (job, instance) (synod_service{code=~"stopped|uncertified"}) == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Users are not served (reported by {{ $labels.member }})"
          description: "Run `synod why`, which names the cause and the remedy."

      - alert: SynodServiceUnknown
        expr: >-
          (synod_service{code="unknown"} == 1 unless on (job) synod_service{code!="unknown"} == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.member }} cannot tell whether users are served"
          description: "This member may be disconnected, or too many other members are unreachable. Run `synod why`."

      - alert: SynodNobodyReports
        expr: >-
          (up == 0 unless on (job) synod_service == 1)
          * on (job, instance) group_left (member) last_over_time(synod_member_info[1d])
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.member }} cannot be scraped, and no other member reports whether users are served"
          description: "Run `synod why` in the node's folder."

      # docs/how-to/monitor.md sets up the probe that writes this series.
      - alert: SynodProbeFails
        expr: synod_probe_exit_code > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "The probe at {{ $labels.instance }} gets no receipt through the public URL"
          description: "Run its `synod node probe --url` by hand, and then `synod why`."

      # This also catches a health status that keeps changing between troubles. A full uplink has its own rule.
      - alert: SynodServiceDegraded
        expr: >-
          (sum by (job, instance) (synod_service{code!~"idle|served"}) == 1
          unless on (job, instance) min_over_time(synod_service{code=~"stopped|unknown|uncertified"}[2m]) == 1
          unless on (job, instance) (synod_service{code="slow"} == 1 and on (job, instance) synod_uplink_full == 1))
          * on (job, instance) group_left (member) synod_member_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Users wait longer than usual, or some are not served (reported by {{ $labels.member }})"
          description: "Run `synod why`."

      - alert: SynodRequestsFail
        expr: >-
          (rate(synod_user_requests_total{result!~"served|app-refused|bad-request|hung-up"}[2m]) > 0)
          * on (job, instance) group_left (member) synod_member_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Users of {{ $labels.member }} keep getting no {{ $labels.kind }}: {{ $labels.result }}"
          description: "Run `synod why`."

      - alert: SynodReplicaDown
        expr: >-
          (up == 0)
          * on (job, instance) group_left (member) last_over_time(synod_member_info[1d])
        for: 1m
        labels:
          severity: warning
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
          summary: "{{ $labels.peer }} is unreachable (reported by {{ $labels.member }})"
          description: "`synod why` gives the reason. Repair that before another member fails."

      - alert: SynodNoFailureTolerated
        expr: >-
          (synod_failures_tolerated == 0 and max_over_time(synod_failures_tolerated[7d]) > 0)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "One more failed member would cause an outage (reported by {{ $labels.member }})"
          description: "`synod why` names the members that do not vote, or sign no state."

      - alert: SynodDuplicateProcess
        expr: >-
          (synod_peer_duplicate == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: "Two processes use the key of {{ $labels.peer }} (reported by {{ $labels.member }})"
          description: "`synod why` shows their addresses. Stop one, or replace the key."

      - alert: SynodPeerHeldBack
        expr: >-
          (synod_peer_throttled == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} exceeds its rate limit (reported by {{ $labels.member }})"
          description: "If that member neither catches up nor forwards for many clients, it is faulty."

      - alert: SynodUplinkFull
        expr: >-
          (synod_uplink_full == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The uplink of {{ $labels.member }} is saturated"
          description: "Nothing is broken, but transactions may wait or be refused. Add bandwidth, or submit through other members."

      - alert: SynodUplinkSlow
        expr: >-
          (synod_uplink_slow == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The uplink of {{ $labels.member }} is slower than the network assumes"
          description: "Run `synod why` for the rate. Add bandwidth, or lower the parameter `uplinkMbit`."

      - alert: SynodEvidence
        expr: >-
          (synod_evidence_kept > 0 and on (job, instance, peer) synod_peer_up)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} has double-signed (equivocation) (reported by {{ $labels.member }})"
          description: "Verify the proof with `synod audit evidence`, and replace the member."

      - alert: SynodMemberNotVoting
        expr: >-
          (synod_peer_votes_ratio < 0.5 and synod_peer_up == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} answers but rarely votes (reported by {{ $labels.member }})"
          description: "Look at the log of that member."

      - alert: SynodBehind
        expr: >-
          (synod_highest_seen_height - synod_height > 100)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} lags behind the other members"
          description: "Run `synod why`."

      - alert: SynodObserverCutOff
        expr: >-
          (synod_observer_cut_off == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The observer {{ $labels.member }} reaches too few members, and accepts no transactions"
          description: "Read the observer's /readyz, and check its network connections to the members."

      - alert: SynodCertificateProblem
        expr: >-
          (synod_http_certificate_problem == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificate of {{ $labels.member }} expires soon, or cannot be reloaded"
          description: "Run `synod doctor` there, and replace the files of `http.tls`."

      - alert: SynodReaderLags
        expr: >-
          (synod_reader_lag_seconds > 300 and synod_reader_silent_seconds < 3600)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The reader with the token {{ $labels.token }} lags behind {{ $labels.member }}"
          description: "Check that the reader runs. If it is gone for good, revoke its token."

      - alert: SynodQuarantined
        expr: >-
          (synod_quarantined == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} is still in quarantine, and does not vote"
          description: "Run `synod why`."

      # A leader that is stopped transfers leadership. With its return, that takes up to three view changes.
      - alert: SynodViewChanges
        expr: >-
          (increase(synod_view_changes_total[15m]) - 3 * increase(synod_transport_shutdowns_total[15m]) > 5)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} sees frequent leader changes (view changes)"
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

      - alert: SynodChainAhead
        expr: >-
          (synod_chain_ahead_seconds > 0)
          * on (job, instance) group_left (member) synod_member_info
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The chain's time is ahead of the clocks (reported by {{ $labels.member }})"
          description: "Blocks were ordered while clocks were fast. Check NTP on all hosts."

      - alert: SynodDamaged
        expr: (synod_damaged == 1) * on (job, instance) group_left (member) synod_member_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} has corrupt data that is still not repaired: {{ $labels.part }}"
          description: "Run `synod why`, which names the damaged data and the remedy."

      - alert: SynodDiskLostData
        expr: (synod_damage_age_seconds < 3600) * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} has found corrupt data"
          description: "Check the disk, even if the node has repaired the data. The node's log says what was damaged."

      - alert: SynodScrubOld
        expr: (synod_scrub_age_seconds > 7 * 86400) * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} has not checked all of its data for a week"
          description: "Raise `scrub.percent`, or see in `synod why` whether the application is down."

      - alert: SynodBackupOld
        expr: >-
          (synod_backup_age_seconds > 30 * 86400
          or (synod_backup_age_seconds > 2 * 86400 and on (job, instance) synod_app_height > 0))
          * on (job, instance) group_left (member) synod_member_info
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} has no recent backup"
          description: "Run `synod backup --with-log`, or look at synod-backup.timer, and move the copy to another host. The limit is 30 days, and 2 with an application."

      - alert: SynodDiskLow
        expr: >-
          (synod_disk_low == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.member }} is nearly full"
          description: "Enlarge the volume, or lower retainMiB. If an application prevents pruning, synod why says so."

      - alert: SynodDiskFilling
        expr: >-
          (synod_disk_days_to_full < 14)
          * on (job, instance) group_left (member) synod_member_info
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.member }} will be full within two weeks"
          description: "Enlarge the volume, or set retainMiB. An application without snapshots or export keeps the whole log."

      - alert: SynodApplicationDown
        expr: >-
          ((synod_app_up == 0 unless synod_app_diverged == 1) or increase(synod_app_restarts_total[10m]) > 3)
          * on (job, instance) group_left (member) synod_member_info
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The application of {{ $labels.member }} is down, keeps failing, or is far behind"
          description: "This member refuses submissions meanwhile. Run `synod why`, and read its log."

      - alert: SynodApplicationDiverged
        expr: >-
          (synod_app_diverged == 1)
          * on (job, instance) group_left (member) synod_member_info
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: "The application of {{ $labels.member }} differs from the others"
          description: "Run `synod app check`."
