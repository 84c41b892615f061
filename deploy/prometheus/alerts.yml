# Alert rules for Prometheus. `runbook_url` names the section of docs/runbook.md that says what to do. To make it a link, put the
# address of your copy of that page in front:
#   sed -i 's|runbook_url: "\?|&https://wiki.example.com/quorate/|' alerts.yml
# If one Prometheus watches several clusters, their targets must differ in the label `cluster` or `namespace`.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoLeader
        # A leader without a majority still considers itself the leader, and its followers may, too. But no state is confirmed then.
        expr: max by (cluster, namespace) (quorate_leader_known) == 0 or min by (cluster, namespace) (quorate_state_age_seconds) > 10
        for: 15s
        labels: { severity: page }
        annotations:
          summary: No leader reaches a majority of the voters. Writes and fully consistent reads fail.
          runbook_url: docs/runbook.md#no-leader
      - alert: QuorateNodeNotReady
        expr: quorate_ready == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has not caught up, was removed, or is cut off from the others."
          runbook_url: docs/runbook.md#a-node-is-down
      - alert: QuorateNodeDown
        # The first line is for the job of the manual. The others also see nodes that Prometheus no longer looks for, but
        # only for ten minutes.
        expr: >-
          up{job="quorate"} == 0
          or (absent_over_time(quorate_build_info[2m]) unless on () up{job="quorate"} == 0)
          or (count by (cluster, namespace) (quorate_build_info offset 10m)
          unless count by (cluster, namespace) (quorate_build_info) >= count by (cluster, namespace) (quorate_build_info offset 10m)
          unless on (cluster, namespace) up{job="quorate"} == 0)
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ with $labels.instance }}{{ . }} does not answer.{{ else }}Fewer nodes answer than ten minutes ago.{{ end }}"
          runbook_url: docs/runbook.md#a-node-is-down
      - alert: QuorateNodeFenced
        expr: quorate_role{role="fenced"} == 1
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is fenced: it is a copy, has lost entries, or differs from the majority."
          runbook_url: docs/runbook.md#a-node-is-fenced
      - alert: QuorateStatesDiffer
        expr: quorate_members_differing > 0
        labels: { severity: page }
        annotations:
          summary: "The data of {{ $labels.instance }} differs from that of another member."
          runbook_url: docs/runbook.md#the-data-of-nodes-differs
      - alert: QuorateBackupBehind
        # The least, since a node that lags lacks the last reports.
        expr: min by (cluster, namespace, place) (quorate_backup_lag_seconds) > 120
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The backup to {{ $labels.place }} lacks the last minutes."
          runbook_url: docs/runbook.md#a-backup-is-behind
      - alert: QuorateFullBackupOld
        expr: >-
          min by (cluster, namespace, place) (quorate_backup_full_age_seconds)
          > 2 * max by (cluster, namespace, place) (quorate_backup_full_interval_seconds) + 3600
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The full backup to {{ $labels.place }} is overdue."
          runbook_url: docs/runbook.md#a-full-backup-is-overdue
      - alert: QuorateTwoClusters
        expr: max by (cluster, namespace) (quorate_problems{warning="OTHER_CLUSTER"}) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Nodes that should form one cluster belong to several, so a revocation does not reach all of them."
          runbook_url: docs/runbook.md#two-clusters-share-addresses
      - alert: QuorateStorePaused
        # The problem appears after a minute.
        expr: max by (cluster, namespace) (quorate_problems{code="STORE_PAUSED"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A move has stopped with the writes of a store paused, so revocations in that store fail.
          runbook_url: docs/runbook.md#a-store-is-paused
      - alert: QuorateProblem
        # Whatever `quorate cluster status` reports, also if no other rule knows it.
        expr: max by (cluster, namespace, code, warning, runbook) (quorate_problems) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The status has the problem {{ or $labels.warning $labels.code }}."
          runbook_url: "{{ $labels.runbook }}"
      - alert: QuorateLeaderChanges
        expr: increase(quorate_leader_changes_total[10m]) > 6
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} saw the leader change more than six times in ten minutes."
          runbook_url: docs/runbook.md#no-leader
      - alert: QuorateMemberLags
        expr: quorate_member_lag_seconds > 60
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Member {{ $labels.member }} has been behind the leader for more than a minute."
          runbook_url: docs/runbook.md#a-follower-lags
      - alert: QuorateStateOld
        expr: quorate_state_age_seconds > 5
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has not confirmed its state with the leader for five seconds."
          runbook_url: docs/runbook.md#a-follower-lags
      - alert: QuorateNodeNotCaughtUp
        # The age of such a node's state is unknown, so QuorateStateOld cannot fire.
        expr: quorate_not_caught_up == 1
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has not caught up since its start. Stop no other voter."
          runbook_url: docs/runbook.md#a-follower-lags
      - alert: QuorateNoReadLease
        expr: quorate_read_lease_expected > quorate_read_lease_held
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has no read lease, so its fully consistent reads ask the leader."
          runbook_url: docs/runbook.md#a-node-has-no-read-lease
      - alert: QuorateHoldersDelayWrites
        expr: sum by (cluster, namespace) (increase(quorate_read_leases_given_up_total[30m])) > 3
        labels: { severity: ticket }
        annotations:
          summary: Holders of read leases keep falling silent or behind, and each time all writes wait for seconds.
          runbook_url: docs/runbook.md#writes-wait-for-holders-of-read-leases
      - alert: QuorateHoldersSlow
        expr: histogram_quantile(0.9, sum by (cluster, namespace, le) (rate(quorate_stable_write_wait_seconds_bucket[5m]))) > 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Writes wait for holders of read leases for longer than distance explains.
          runbook_url: docs/runbook.md#writes-wait-for-holders-of-read-leases
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_sync_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "One fsync in a hundred takes more than 100 ms on {{ $labels.instance }}; writes wait for it."
          runbook_url: docs/runbook.md#a-disk-is-slow-or-a-node-is-overloaded
      - alert: QuorateDiskStalled
        expr: quorate_disk_wait_seconds > 3
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "The disk of {{ $labels.instance }} does not finish a write."
          runbook_url: docs/runbook.md#a-disk-is-slow-or-stalls
      - alert: QuorateWriteStall
        expr: rate(quorate_write_stall_seconds_total[5m]) > 0.1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "RocksDB holds writes back on {{ $labels.instance }}, more than a tenth of the time."
          runbook_url: docs/runbook.md#a-disk-is-slow-or-stalls
      - alert: QuorateBackgroundErrors
        expr: quorate_background_errors > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "A flush or a compaction of RocksDB has failed on {{ $labels.instance }}."
          runbook_url: docs/runbook.md#a-disk-is-slow-or-stalls
      - alert: QuorateClockJumped
        expr: quorate_clock_jump_seconds != 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The clock of {{ $labels.instance }} has jumped; the node follows it after an hour."
          runbook_url: docs/runbook.md#a-clock-has-jumped
      - alert: QuorateLogTimeAhead
        expr: quorate_log_time_ahead == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The log's time is ahead of the clock of {{ $labels.instance }}, so relationships expire too early."
          runbook_url: docs/runbook.md#the-time-of-the-log-is-ahead
      - alert: QuorateOverloaded
        expr: rate(quorate_evaluations_refused_total[5m]) + rate(quorate_evaluations_shed_total[5m]) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refuses evaluations, because too many are waiting, or have waited too long."
          runbook_url: docs/runbook.md#a-disk-is-slow-or-a-node-is-overloaded
      - alert: QuorateConnectionsFull
        expr: sum by (cluster, namespace, instance, listener) (rate(quorate_connections_ended_total{reason=~"full|address_full|gave_way|displaced"}[5m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has reached the connection limit of its {{ $labels.listener }} listener."
          runbook_url: docs/runbook.md#clients-are-refused
      - alert: QuorateRequestsRefused
        expr: sum by (cluster, namespace, instance, limit) (rate(quorate_requests_refused_total{limit!~"key_rate|store_rate"}[5m])) > 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refuses requests because of its limit {{ $labels.limit }}."
          runbook_url: docs/runbook.md#clients-are-refused
      - alert: QuoratePointsMissing
        expr: sum by (cluster, namespace, instance) (rate(quorate_awaited_writes_total{outcome="missing"}[5m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Writes to {{ $labels.instance }} are answered before every enforcement point uses them."
          runbook_url: docs/runbook.md#writes-wait-for-enforcement-points
      - alert: QuoratePointSlotsUsedUp
        expr: max by (cluster, namespace) (quorate_problems{code="POINT_SLOTS_USED_UP"}) > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: New edges are refused, because the slots for enforcement points are used up.
          runbook_url: docs/runbook.md#new-edges-are-refused
      - alert: QuoratePointsSlow
        expr: histogram_quantile(0.9, sum by (cluster, namespace, instance, le) (rate(quorate_enforcement_wait_seconds_bucket[5m]))) > 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Writes to {{ $labels.instance }} wait for more than a second for an enforcement point."
          runbook_url: docs/runbook.md#writes-wait-for-enforcement-points
      - alert: QuorateSourcePaused
        expr: sum by (cluster, namespace, instance) (increase(quorate_ingests_total{outcome="full"}[10m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A source of relationships has stalled at a limit, so revocations in it have no effect.
          runbook_url: docs/runbook.md#a-source-has-stalled
      - alert: QuorateSourceUnfollowed
        expr: max by (cluster, namespace, state) (quorate_sources{state=~"silent|troubled"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A source of relationships is {{ $labels.state }}, so revocations in it have no effect.
          runbook_url: docs/runbook.md#a-source-has-stalled
      - alert: QuorateSourceOverdue
        expr: max by (cluster, namespace) (quorate_sources_overdue) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: A source of relationships has been silent for a third of its maximum silence, after which queries fail.
          runbook_url: docs/runbook.md#a-source-has-exceeded-its-maximum-silence
      - alert: QuorateSourceUnavailable
        expr: max by (cluster, namespace) (quorate_sources_unavailable) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A source of relationships has exceeded its maximum silence, so queries that depend on it fail.
          runbook_url: docs/runbook.md#a-source-has-exceeded-its-maximum-silence
      - alert: QuorateSourceUnconfirmed
        expr: max by (cluster, namespace) (quorate_source_unconfirmed_rows) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} rows that their source has no longer still grant access, until somebody confirms their removal."
          runbook_url: docs/runbook.md#a-source-waits-for-a-confirmation
      - alert: QuorateExpiredPileUp
        # The count ends at this number.
        expr: max by (cluster, namespace) (quorate_expired_waiting) >= 100000
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Relationships expire faster than they are removed."
          runbook_url: docs/runbook.md#expired-relationships-wait-for-removal
      - alert: QuorateDiskFillsUp
        expr: >-
          quorate_disk_bytes{part="free"} / ignoring (part) quorate_disk_bytes{part="total"} < 0.15
          or quorate_disk_inodes{part="free"} / ignoring (part) quorate_disk_inodes{part="total"} < 0.15
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Less than 15% of the bytes or inodes on the disk of {{ $labels.instance }} is free."
          runbook_url: docs/runbook.md#a-disk-is-full
      - alert: QuorateDiskBelowReserve
        expr: quorate_disk_below_reserve == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full. Without a majority that has room, grants are refused."
          runbook_url: docs/runbook.md#a-disk-is-full
      # A node retries after an hour, so one failure during a backup raises no alert.
      - alert: QuorateCompactionFailing
        expr: quorate_compaction_failing == 1
        for: 3h
        labels: { severity: ticket }
        annotations:
          summary: "Full compactions fail on {{ $labels.instance }}, so deleted data stays on its disk."
          runbook_url: docs/runbook.md#a-compaction-fails
      - alert: QuorateFileDamaged
        expr: quorate_file_damaged == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "A file on the disk of {{ $labels.instance }} is damaged. Replace the node while the others are whole."
          runbook_url: docs/runbook.md#a-disk-is-corrupt
      - alert: QuorateSnapshotFailing
        expr: quorate_snapshot_failing == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot create snapshots, so its log grows."
          runbook_url: docs/runbook.md#no-snapshot-can-be-made
      - alert: QuorateAuditFailing
        expr: >-
          quorate_audit_failing == 1
          or rate(quorate_audit_lost_total[5m]) > 0
          or quorate_audit_trail_failing == 1
          or quorate_edge_audit_failing == 1
          or rate(quorate_edge_audit_lost_total[5m]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log."
          runbook_url: docs/runbook.md#the-audit-log-cannot-be-written
      - alert: QuorateAuditCollectorFailing
        expr: >-
          quorate_audit_collector_failing == 1
          or rate(quorate_audit_collector_lost_total[5m]) > 0
          or quorate_edge_audit_collector_failing == 1
          or rate(quorate_edge_audit_collector_lost_total[5m]) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The collector does not get the whole audit log of {{ $labels.instance }}."
          runbook_url: docs/runbook.md#the-audit-log-cannot-be-written
      - alert: QuorateDenialsSuppressed
        expr: rate(quorate_audit_suppressed_total[5m]) > 0 or rate(quorate_edge_audit_suppressed_total[5m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} denies more checks than its audit log records."
          runbook_url: docs/runbook.md#denials-are-not-all-recorded
      # Both rules need a fixed time and a share of the lifetime. Nodes of 1.0 report no lifetime, so there the time alone counts.
      - alert: QuorateCertificateEndsSoon
        expr: |
          quorate_certificate_not_after_timestamp_seconds - time() < 14 * 86400
          unless quorate_certificate_not_after_timestamp_seconds - time()
            > (quorate_certificate_not_after_timestamp_seconds - quorate_certificate_not_before_timestamp_seconds) / 4
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.listener }}, {{ $labels.kind }}) is due for renewal."
          runbook_url: docs/runbook.md#a-certificate-is-about-to-expire
      - alert: QuorateCertificateEnds
        expr: |
          quorate_certificate_not_after_timestamp_seconds - time() < 2 * 86400
          unless quorate_certificate_not_after_timestamp_seconds - time()
            > (quorate_certificate_not_after_timestamp_seconds - quorate_certificate_not_before_timestamp_seconds) / 10
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.listener }}, {{ $labels.kind }}) is about to expire."
          runbook_url: docs/runbook.md#a-certificate-is-about-to-expire
      - alert: QuorateKeyFilesDiffer
        expr: max by (cluster, namespace) (quorate_problems{warning="KEYS_DIFFER"}) > 0
        # A new file may take minutes to reach all nodes.
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The key files of the nodes differ, so a removed key may still work.
          runbook_url: docs/runbook.md#the-key-files-differ
      - alert: QuorateKeyExpires
        expr: min by (cluster, namespace, kind) (quorate_key_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "An API key ({{ $labels.kind }}) expires within a week."
          runbook_url: docs/runbook.md#an-api-key-expires
      - alert: QuorateSecretRefused
        expr: >-
          quorate_secret_files_refused > 0 or quorate_edge_secret_files_refused > 0
          or quorate_connect_secret_files_refused > 0 or quorate_out_secret_files_refused > 0
        # The files of one rotation may arrive minutes apart.
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot use a new certificate or secret, and keeps the previous one."
          runbook_url: docs/runbook.md#a-new-secret-is-refused
      - alert: QuorateIssuerUnreachable
        expr: time() - quorate_issuer_contact_timestamp_seconds > 3600
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} gets no keys from the issuer {{ $labels.issuer }}. Its tokens fail a day after the last ones."
          runbook_url: docs/runbook.md#an-issuer-of-tokens-does-not-answer
      - alert: QuorateErrors
        expr: >-
          sum by (cluster, namespace, instance) (rate(quorate_calls_total{code=~"INTERNAL|UNKNOWN|DATA_LOSS"}[5m])) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} answers with internal errors."
          runbook_url: docs/runbook.md#a-node-answers-with-internal-errors
      # For an objective of 99.9% of the checks, lists, reads and writes in 30 days: change each 0.001 for another one. A call that its
      # client gives up, or that exceeds its client's deadline, has not failed. A deadline that is too short for a round trip to a quorum
      # gives UNAVAILABLE too, so both alerts are silent while the cluster is ready, and has no problem, election or internal error.
      # A slow or full disk has its own alerts.
      - alert: QuorateErrorBudgetBurnsFast
        expr: >-
          sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?",code=~"INTERNAL|UNKNOWN|DATA_LOSS|UNAVAILABLE"}[1h]))
          / sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?"}[1h])) > 14.4 * 0.001
          and sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?",code=~"INTERNAL|UNKNOWN|DATA_LOSS|UNAVAILABLE"}[5m]))
          / sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?"}[5m])) > 14.4 * 0.001
          unless (min by (cluster, namespace) (min_over_time(quorate_ready[5m])) == 1
          unless on (cluster, namespace) max_over_time(quorate_problems{warning!~"DISK_.*"}[5m]) > 0
          unless on (cluster, namespace) increase(quorate_leader_changes_total[5m]) > 0
          unless on (cluster, namespace) increase(quorate_calls_total{code=~"INTERNAL|UNKNOWN|DATA_LOSS"}[5m]) > 0)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Failed calls have used 2% of a month's error budget within an hour.
          runbook_url: docs/runbook.md#the-error-budget-burns
      - alert: QuorateErrorBudgetBurns
        expr: >-
          sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?",code=~"INTERNAL|UNKNOWN|DATA_LOSS|UNAVAILABLE"}[6h]))
          / sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?"}[6h])) > 6 * 0.001
          and sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?",code=~"INTERNAL|UNKNOWN|DATA_LOSS|UNAVAILABLE"}[30m]))
          / sum by (cluster, namespace) (rate(quorate_calls_total{method=~"(Batch|Bulk)?Check.*|Lookup.*|.*List(Objects|Users)|(Read|Write|Delete)(Relationships)?"}[30m])) > 6 * 0.001
          unless (min by (cluster, namespace) (min_over_time(quorate_ready[30m])) == 1
          unless on (cluster, namespace) max_over_time(quorate_problems{warning!~"DISK_.*"}[30m]) > 0
          unless on (cluster, namespace) increase(quorate_leader_changes_total[30m]) > 0
          unless on (cluster, namespace) increase(quorate_calls_total{code=~"INTERNAL|UNKNOWN|DATA_LOSS"}[30m]) > 0)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Failed calls have used 5% of a month's error budget within six hours.
          runbook_url: docs/runbook.md#the-error-budget-burns
  # The names of the jobs are those in docs/operate/monitoring.md.
  - name: quorate-edges
    rules:
      - alert: QuorateEdgeDown
        expr: up{job="quorate-edge"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The edge {{ $labels.instance }} does not answer. Its gateways refuse every request."
          runbook_url: docs/runbook.md#an-edge-does-not-answer
      - alert: QuorateEdgeNotReady
        expr: quorate_edge_ready == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The edge {{ $labels.instance }} cannot decide. Its gateways refuse every request."
          runbook_url: docs/runbook.md#an-edge-does-not-answer
      - alert: QuorateEdgeUnavailable
        expr: rate(quorate_edge_unavailable_total[5m]) > 0 and quorate_edge_ready == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The edge {{ $labels.instance }} is ready, but leaves queries unanswered."
          runbook_url: docs/runbook.md#an-edge-does-not-answer
      - alert: QuorateEdgeStale
        expr: quorate_edge_age_seconds > 30 and quorate_edge_ready == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The edge {{ $labels.instance }} decides by an old state, so revocations have no effect there."
          runbook_url: docs/runbook.md#an-edge-decides-by-an-old-state
      - alert: QuorateEdgeDiffers
        expr: increase(quorate_edge_differences_total[15m]) > 0
        labels: { severity: page }
        annotations:
          summary: "The edge {{ $labels.instance }} has differed from the cluster."
          runbook_url: docs/runbook.md#an-edge-differs-from-the-cluster
      - alert: QuorateEdgeRules
        expr: quorate_edge_rule_warnings > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The rules of the edge {{ $labels.instance }} have a fault: {{ $labels.kind }}."
          runbook_url: docs/runbook.md#the-rules-of-a-gateway-have-a-fault
  - name: quorate-connectors
    rules:
      - alert: QuorateConnectorDown
        expr: up{job="quorate-connect"} == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The connector {{ $labels.instance }} does not answer."
          runbook_url: docs/runbook.md#a-source-has-stalled
      - alert: QuorateConnectorFailing
        expr: increase(quorate_connect_failures_total[2m]) > 0 or quorate_connect_troubled == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The connector {{ $labels.instance }} has trouble with the source {{ $labels.source }}."
          runbook_url: docs/runbook.md#a-source-has-stalled
      - alert: QuorateSourceSilent
        # Also fires if the source was released and no connector gets it back, which the cluster takes for a clean stop.
        expr: min by (cluster, namespace, source) (quorate_connect_silence_seconds) > 120
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "No connector stores anything of the source {{ $labels.source }}, so revocations in it have no effect."
          runbook_url: docs/runbook.md#a-source-has-stalled
      - alert: QuorateSourceBehind
        expr: min_over_time(quorate_connect_behind[15m]) > 0 and deriv(quorate_connect_behind[15m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The source {{ $labels.source }} changes faster than its connector follows."
          runbook_url: docs/runbook.md#a-source-has-stalled
      - alert: QuorateSourceRowsUnapplied
        expr: max by (cluster, namespace, source) (quorate_connect_failed_rows + quorate_connect_waiting_rows) > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} rows of the source {{ $labels.source }} have failed or wait, and give no relationships."
          runbook_url: docs/runbook.md#a-source-has-stalled
      - alert: QuorateOutputDown
        expr: up{job="quorate-out"} == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The output {{ $labels.instance }} does not answer. Its target keeps what was revoked."
          runbook_url: docs/runbook.md#an-output-is-behind
      - alert: QuorateOutputInactive
        expr: max by (cluster, namespace, output) (quorate_out_active) == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "No process of the output {{ $labels.output }} is active. Its target keeps what was revoked."
          runbook_url: docs/runbook.md#an-output-is-behind
      - alert: QuorateOutputBehind
        expr: quorate_out_behind_seconds > 120
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "The target of the output {{ $labels.instance }} is minutes behind, and keeps what was revoked."
          runbook_url: docs/runbook.md#an-output-is-behind
      - alert: QuorateOutputFailing
        expr: increase(quorate_out_failures_total[5m]) > 0 or quorate_out_troubled == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The output {{ $labels.instance }} fails again and again."
          runbook_url: docs/runbook.md#an-output-is-behind
