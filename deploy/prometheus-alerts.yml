# Alert rules for synod (docs/manual/monitor.md). A job must hold the nodes that can replace each other for their users.
# `member` is the node that reports, and `peer` is the member that it reports about.
#
# A node is expected to answer if it is a target of a job whose name begins with `synod`, or if it has answered within
# two weeks. The second case covers a target that has vanished, such as a pod that cannot be scheduled.
# One address can have two names for a while, and a join with both would fail for all nodes. So `topk` chooses one.
groups:
  - name: synod
    rules:
      # Only the first three rules page.
      - alert: SynodUsersNotServed
        expr: >-
          (synod_check_failing{check="users-fail"} == 1
          and on (job, instance) synod_service{code=~"stopped|uncertified"} == 1
          unless on (job) synod_service{code="served"} == 1)
          * on (job, instance) group_left (member) topk by (job, instance) (1, synod_member_info)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A user of {{ $labels.member }} gets only failures"
          description: "Run `synod why` in that node's folder, which names the cause and the remedy."

      # This rule needs no answer from a node, so it also covers a dead host and a port that refuses Prometheus.
      # If Prometheus knows of no node at all, the rule fires without a job.
      - alert: SynodNoNodeServes
        expr: >-
          (group by (job) (up{job=~"synod.*"} or last_over_time(synod_member_info[2w])) or on () vector(1))
          unless on (job) synod_service{code=~"idle|served|partial"} == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No node{{ if $labels.job }} of the job {{ $labels.job }}{{ end }} can serve a user"
          description: "Run `synod why` in a node's folder. If the nodes are well, look at the targets of Prometheus."

      # docs/manual/monitor.md sets up the probe that writes this series.
      - alert: SynodProbeFails
        expr: synod_probe_exit_code > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "The probe at {{ $labels.instance }} gets no receipt through the public URL"
          description: "Run its `synod node probe --url` by hand, and then `synod why`."

      # The node has already waited for the check's holding time.
      - alert: SynodCheckFails
        expr: >-
          (synod_check_failing == 1)
          * on (job, instance) group_left (member) topk by (job, instance) (1, synod_member_info)
        labels:
          severity: warning
        annotations:
          summary: "The check {{ $labels.check }} fails at {{ $labels.member }}{{ if $labels.peer }}, for {{ $labels.peer }}{{ end }}"
          description: "Run `synod why` in that node's folder. docs/reference/causes.md describes each check."

      - alert: SynodReplicaDown
        expr: >-
          (group by (job, instance, member) (last_over_time(synod_member_info[2w]))
          or on (job, instance) group by (job, instance) (up{job=~"synod.*"}))
          unless on (job, instance) synod_member_info
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.member $labels.instance }} cannot be scraped"
          description: "Run `synod doctor` on its host, and start the node."
