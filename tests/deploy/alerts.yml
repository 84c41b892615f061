# When alerts fire, for `promtool test rules`.
rule_files: [../../deploy/prometheus/alerts.yml]
evaluation_interval: 15s
tests:
  # The leader goes on alone, without a majority.
  - interval: 15s
    input_series:
      - { series: 'quorate_leader_known{instance="a",job="quorate"}', values: "1x200" }
      - { series: 'quorate_state_age_seconds{instance="a",job="quorate"}', values: "0.1x10 0+15x100" }
      - { series: 'quorate_build_info{instance="a",job="quorate"}', values: "1x200" }
      - { series: 'quorate_build_info{instance="b",job="quorate"}', values: "1x10 _x200" }
      - { series: 'up{instance="a",job="quorate"}', values: "1x200" }
      - { series: 'up{instance="b",job="quorate"}', values: "1x10 0x200" }
    alert_rule_test:
      - { eval_time: 2m, alertname: QuorateNoLeader, exp_alerts: [] }
      - eval_time: 5m
        alertname: QuorateNoLeader
        exp_alerts: &no_leader
          - exp_labels: { severity: page }
            exp_annotations:
              summary: No leader reaches a majority of the voters. Writes and fully consistent reads fail.
              runbook_url: docs/runbook.md#no-leader
      - { eval_time: 2m, alertname: QuorateNodeDown, exp_alerts: [] }
      # For as long as the node is away, and not for ten minutes.
      - eval_time: 30m
        alertname: QuorateNodeDown
        exp_alerts:
          - exp_labels: { severity: page, instance: b, job: quorate }
            exp_annotations: { summary: b does not answer., runbook_url: docs/runbook.md#a-node-is-down }
  # Two nodes restart. One catches up within seconds, and the other needs a large snapshot.
  - interval: 15s
    input_series:
      - { series: 'quorate_not_caught_up{instance="a"}', values: "0 0 0 0 1 0" }
      - { series: 'quorate_not_caught_up{instance="b"}', values: "1x10" }
    alert_rule_test:
      - eval_time: 1m
        alertname: QuorateNodeNotCaughtUp
        exp_alerts:
          - exp_labels: { severity: ticket, instance: b }
            exp_annotations:
              summary: b has not caught up since its start. Stop no other voter.
              runbook_url: docs/runbook.md#a-follower-lags
  # A node gets a key two minutes after its certificate. An edge's new file stays unusable.
  - interval: 1m
    input_series:
      - { series: 'quorate_secret_files_refused{instance="a"}', values: "0x4 1x2 0x5" }
      - { series: 'quorate_edge_secret_files_refused{instance="b"}', values: "1x12" }
    alert_rule_test:
      - eval_time: 7m
        alertname: QuorateSecretRefused
        exp_alerts:
          - exp_labels: { severity: ticket, instance: b }
            exp_annotations:
              summary: b cannot use a new certificate or secret, and keeps the previous one.
              runbook_url: docs/runbook.md#a-new-secret-is-refused
  # One backup has stopped. About the other, only a node that is cut off hears nothing.
  - interval: 1m
    input_series:
      - { series: 'quorate_backup_lag_seconds{instance="a",place="gs://stopped"}', values: "0+60x20" }
      - { series: 'quorate_backup_lag_seconds{instance="a",place="gs://well"}', values: "0+60x20" }
      - { series: 'quorate_backup_lag_seconds{instance="b",place="gs://well"}', values: "4x20" }
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateBackupBehind
        exp_alerts:
          - exp_labels: { severity: ticket, place: "gs://stopped" }
            exp_annotations:
              summary: The backup to gs://stopped lacks the last minutes.
              runbook_url: docs/runbook.md#a-backup-is-behind
  # Two full backups are three days old. One of them is weekly.
  - interval: 1m
    input_series:
      - { series: 'quorate_backup_full_age_seconds{instance="a",place="gs://daily"}', values: "259200+60x20" }
      - { series: 'quorate_backup_full_interval_seconds{instance="a",place="gs://daily"}', values: "86400x20" }
      - { series: 'quorate_backup_full_age_seconds{instance="a",place="gs://weekly"}', values: "259200+60x20" }
      - { series: 'quorate_backup_full_interval_seconds{instance="a",place="gs://weekly"}', values: "604800x20" }
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateFullBackupOld
        exp_alerts:
          - exp_labels: { severity: ticket, place: "gs://daily" }
            exp_annotations:
              summary: The full backup to gs://daily is overdue.
              runbook_url: docs/runbook.md#a-full-backup-is-overdue
  # One of two disks fills up.
  - interval: 15s
    input_series:
      - { series: 'quorate_disk_bytes{instance="a",part="total"}', values: "1000x100" }
      - { series: 'quorate_disk_bytes{instance="a",part="free"}', values: "300-3x100" }
      - { series: 'quorate_disk_bytes{instance="b",part="total"}', values: "1000x100" }
      - { series: 'quorate_disk_bytes{instance="b",part="free"}', values: "300x100" }
    alert_rule_test:
      - { eval_time: 12m, alertname: QuorateDiskFillsUp, exp_alerts: [] }
      - eval_time: 24m
        alertname: QuorateDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: Less than 15% of the bytes or inodes on the disk of a is free.
              runbook_url: docs/runbook.md#a-disk-is-full
  # One disk has few inodes left, and the other has no limit.
  - interval: 15s
    input_series:
      - { series: 'quorate_disk_inodes{instance="a",part="total"}', values: "1000x100" }
      - { series: 'quorate_disk_inodes{instance="a",part="free"}', values: "100x100" }
      - { series: 'quorate_disk_inodes{instance="b",part="total"}', values: "0x100" }
      - { series: 'quorate_disk_inodes{instance="b",part="free"}', values: "0x100" }
    alert_rule_test:
      - eval_time: 12m
        alertname: QuorateDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: Less than 15% of the bytes or inodes on the disk of a is free.
              runbook_url: docs/runbook.md#a-disk-is-full
  # Rows that a source has no longer, as all nodes say it.
  - interval: 15s
    input_series:
      - { series: 'quorate_source_unconfirmed_rows{instance="a",job="quorate"}', values: "0x20 7x100" }
      - { series: 'quorate_source_unconfirmed_rows{instance="b",job="quorate"}', values: "0x20 7x100" }
    alert_rule_test:
      - { eval_time: 8m, alertname: QuorateSourceUnconfirmed, exp_alerts: [] }
      - eval_time: 12m
        alertname: QuorateSourceUnconfirmed
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: 7 rows that their source has no longer still grant access, until somebody confirms their removal.
              runbook_url: docs/runbook.md#a-source-waits-for-a-confirmation
  # The retry of a compaction succeeds on a, and never on b.
  - interval: 5m
    input_series:
      - { series: 'quorate_compaction_failing{instance="a",job="quorate"}', values: "1x12 0x30" }
      - { series: 'quorate_compaction_failing{instance="b",job="quorate"}', values: "1x43" }
    alert_rule_test:
      - { eval_time: 1h, alertname: QuorateCompactionFailing, exp_alerts: [] }
      - eval_time: 190m
        alertname: QuorateCompactionFailing
        exp_alerts:
          - exp_labels: { severity: ticket, instance: b, job: quorate }
            exp_annotations:
              summary: Full compactions fail on b, so deleted data stays on its disk.
              runbook_url: docs/runbook.md#a-compaction-fails
  # A source exceeds its maximum silence for a moment, and later for good.
  - interval: 15s
    input_series:
      - { series: 'quorate_sources_unavailable{instance="a",job="quorate"}', values: "0x4 1 0x14 1x20" }
      - { series: 'quorate_sources_overdue{instance="a",job="quorate"}', values: "0x4 1 0x6 1x28" }
    alert_rule_test:
      - { eval_time: 2m, alertname: QuorateSourceOverdue, exp_alerts: [] }
      - eval_time: 5m
        alertname: QuorateSourceOverdue
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: A source of relationships has been silent for a third of its maximum silence, after which queries fail.
              runbook_url: docs/runbook.md#a-source-has-exceeded-its-maximum-silence
      - { eval_time: 3m, alertname: QuorateSourceUnavailable, exp_alerts: [] }
      - eval_time: 8m
        alertname: QuorateSourceUnavailable
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: A source of relationships has exceeded its maximum silence, so queries that depend on it fail.
              runbook_url: docs/runbook.md#a-source-has-exceeded-its-maximum-silence
  # Local reads: b loses its lease once, c for good, and the leader a gives a holder up every five minutes.
  - interval: 15s
    input_series:
      - { series: 'quorate_read_lease_expected{instance="a",job="quorate"}', values: "0x120" }
      - { series: 'quorate_read_lease_held{instance="a",job="quorate"}', values: "0x120" }
      - { series: 'quorate_read_lease_expected{instance="b",job="quorate"}', values: "1x120" }
      - { series: 'quorate_read_lease_held{instance="b",job="quorate"}', values: "1x20 0x3 1x100" }
      - { series: 'quorate_read_lease_expected{instance="c",job="quorate"}', values: "1x120" }
      - { series: 'quorate_read_lease_held{instance="c",job="quorate"}', values: "1x20 0x100" }
      - { series: 'quorate_read_leases_given_up_total{instance="a",job="quorate"}', values: "0x19 1x19 2x19 3x19 4x40" }
    alert_rule_test:
      - { eval_time: 6m, alertname: QuorateNoReadLease, exp_alerts: [] }
      - eval_time: 9m
        alertname: QuorateNoReadLease
        exp_alerts:
          - exp_labels: { severity: ticket, instance: c, job: quorate }
            exp_annotations:
              summary: c has no read lease, so its fully consistent reads ask the leader.
              runbook_url: docs/runbook.md#a-node-has-no-read-lease
      - { eval_time: 12m, alertname: QuorateHoldersDelayWrites, exp_alerts: [] }
      - eval_time: 22m
        alertname: QuorateHoldersDelayWrites
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: Holders of read leases keep falling silent or behind, and each time all writes wait for seconds.
              runbook_url: docs/runbook.md#writes-wait-for-holders-of-read-leases
  # Another job name: a node vanishes.
  - interval: 15s
    input_series:
      - { series: 'quorate_leader_known{instance="a",job="auth"}', values: "1x200" }
      - { series: 'quorate_state_age_seconds{instance="a",job="auth"}', values: "0.1x200" }
      - { series: 'quorate_build_info{instance="a",job="auth"}', values: "1x200" }
      - { series: 'quorate_build_info{instance="b",job="auth"}', values: "1x100 _x200" }
    alert_rule_test:
      - { eval_time: 24m, alertname: QuorateNoLeader, exp_alerts: [] }
      - { eval_time: 24m, alertname: QuorateNodeDown, exp_alerts: [] }
      - eval_time: 33m
        alertname: QuorateNodeDown
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations: { summary: Fewer nodes answer than ten minutes ago., runbook_url: docs/runbook.md#a-node-is-down }
  # All nodes started anew and elected nobody: no age is known.
  - interval: 15s
    input_series:
      - { series: 'quorate_leader_known{instance="a"}', values: "0x20" }
      - { series: 'quorate_state_age_seconds{instance="a"}', values: "NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN" }
    alert_rule_test:
      - { eval_time: 2m, alertname: QuorateNoLeader, exp_alerts: *no_leader }
  # Two edges are cut off: one stops answering, the other goes on by its old state.
  - interval: 15s
    input_series:
      - { series: 'quorate_edge_ready{instance="a"}', values: "1x8 0x40" }
      - { series: 'quorate_edge_age_seconds{instance="a"}', values: "0x8 15+15x40" }
      - { series: 'quorate_edge_ready{instance="b"}', values: "1x49" }
      - { series: 'quorate_edge_age_seconds{instance="b"}', values: "0x8 15+15x40" }
    alert_rule_test:
      - { eval_time: 2m, alertname: QuorateEdgeStale, exp_alerts: [] }
      - eval_time: 5m
        alertname: QuorateEdgeNotReady
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: The edge a cannot decide. Its gateways refuse every request.
              runbook_url: docs/runbook.md#an-edge-does-not-answer
      - eval_time: 5m
        alertname: QuorateEdgeStale
        exp_alerts:
          - exp_labels: { severity: page, instance: b }
            exp_annotations:
              summary: The edge b decides by an old state, so revocations have no effect there.
              runbook_url: docs/runbook.md#an-edge-decides-by-an-old-state
  # A connector that stands by is always silent; that matters once the active one is, too.
  - interval: 15s
    input_series:
      - { series: 'quorate_connect_silence_seconds{instance="a",source="crm"}', values: "1x40 15+15x40" }
      - { series: 'quorate_connect_silence_seconds{instance="b",source="crm"}', values: "0+15x81" }
    alert_rule_test:
      - { eval_time: 10m, alertname: QuorateSourceSilent, exp_alerts: [] }
      - eval_time: 17m
        alertname: QuorateSourceSilent
        exp_alerts:
          - exp_labels: { severity: page, source: crm }
            exp_annotations:
              summary: No connector stores anything of the source crm, so revocations in it have no effect.
              runbook_url: docs/runbook.md#a-source-has-stalled
  # An edge loses lines for a while, and an output falls behind.
  - interval: 15s
    input_series:
      - { series: 'quorate_edge_audit_lost_total{instance="a"}', values: "0x8 5x60" }
      - { series: 'quorate_out_behind_seconds{instance="o"}', values: "1x8 15+15x60" }
    alert_rule_test:
      - eval_time: 3m
        alertname: QuorateAuditFailing
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: a cannot write its audit log.
              runbook_url: docs/runbook.md#the-audit-log-cannot-be-written
      - { eval_time: 10m, alertname: QuorateAuditFailing, exp_alerts: [] }
      - { eval_time: 3m, alertname: QuorateOutputBehind, exp_alerts: [] }
      - eval_time: 10m
        alertname: QuorateOutputBehind
        exp_alerts:
          - exp_labels: { severity: page, instance: o }
            exp_annotations:
              summary: The target of the output o is minutes behind, and keeps what was revoked.
              runbook_url: docs/runbook.md#an-output-is-behind
  # An issuer answers for an hour, and then no more.
  - interval: 1m
    input_series:
      - { series: 'quorate_issuer_contact_timestamp_seconds{instance="a",issuer="idp"}', values: "0+60x60 3600x120" }
    alert_rule_test:
      - { eval_time: 125m, alertname: QuorateIssuerUnreachable, exp_alerts: [] }
      - eval_time: 135m
        alertname: QuorateIssuerUnreachable
        exp_alerts:
          - exp_labels: { severity: page, instance: a, issuer: idp }
            exp_annotations:
              summary: a gets no keys from the issuer idp. Its tokens fail a day after the last ones.
              runbook_url: docs/runbook.md#an-issuer-of-tokens-does-not-answer
  # Mishaps of volumes, disks and clocks on one node, from the third minute on. The other node has none.
  - interval: 15s
    input_series:
      - { series: 'quorate_role{instance="a",role="fenced"}', values: "0x8 1x100" }
      - { series: 'quorate_role{instance="b",role="fenced"}', values: "0x100" }
      - { series: 'quorate_members_differing{instance="a"}', values: "0x8 1x100" }
      - { series: 'quorate_members_differing{instance="b"}', values: "0x100" }
      - { series: 'quorate_disk_wait_seconds{instance="a"}', values: "0x8 0+15x100" }
      - { series: 'quorate_disk_wait_seconds{instance="b"}', values: "0x100" }
      - { series: 'quorate_write_stall_seconds_total{instance="a",database="state",writes="stopped"}', values: "0x8 0+5x100" }
      - { series: 'quorate_write_stall_seconds_total{instance="b",database="state",writes="stopped"}', values: "0x100" }
      - { series: 'quorate_background_errors{instance="a",database="log"}', values: "0x8 1x100" }
      - { series: 'quorate_background_errors{instance="b",database="log"}', values: "0x100" }
      - { series: 'quorate_clock_jump_seconds{instance="a"}', values: "0x8 -3600x100" }
      - { series: 'quorate_clock_jump_seconds{instance="b"}', values: "0x100" }
      - { series: 'quorate_log_time_ahead{instance="a"}', values: "0x8 1x100" }
      - { series: 'quorate_log_time_ahead{instance="b"}', values: "0x100" }
      - { series: 'quorate_disk_below_reserve{instance="a"}', values: "0x8 1x100" }
      - { series: 'quorate_disk_below_reserve{instance="b"}', values: "0x100" }
      - { series: 'quorate_file_damaged{instance="a"}', values: "0x8 1x100" }
      - { series: 'quorate_file_damaged{instance="b"}', values: "0x100" }
    alert_rule_test:
      - { eval_time: 2m, alertname: QuorateNodeFenced, exp_alerts: [] }
      - eval_time: 3m
        alertname: QuorateNodeFenced
        exp_alerts:
          - exp_labels: { severity: page, instance: a, role: fenced }
            exp_annotations:
              summary: "a is fenced: it is a copy, has lost entries, or differs from the majority."
              runbook_url: docs/runbook.md#a-node-is-fenced
      - { eval_time: 2m, alertname: QuorateStatesDiffer, exp_alerts: [] }
      - eval_time: 3m
        alertname: QuorateStatesDiffer
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "The data of a differs from that of another member."
              runbook_url: docs/runbook.md#the-data-of-nodes-differs
      - { eval_time: 2m, alertname: QuorateDiskStalled, exp_alerts: [] }
      - eval_time: 4m
        alertname: QuorateDiskStalled
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "The disk of a does not finish a write."
              runbook_url: docs/runbook.md#a-disk-is-slow-or-stalls
      - { eval_time: 2m, alertname: QuorateWriteStall, exp_alerts: [] }
      - eval_time: 12m
        alertname: QuorateWriteStall
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a, database: state, writes: stopped }
            exp_annotations:
              summary: "RocksDB holds writes back on a, more than a tenth of the time."
              runbook_url: docs/runbook.md#a-disk-is-slow-or-stalls
      - { eval_time: 2m, alertname: QuorateBackgroundErrors, exp_alerts: [] }
      - eval_time: 4m
        alertname: QuorateBackgroundErrors
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a, database: log }
            exp_annotations:
              summary: "A flush or a compaction of RocksDB has failed on a."
              runbook_url: docs/runbook.md#a-disk-is-slow-or-stalls
      - { eval_time: 2m, alertname: QuorateClockJumped, exp_alerts: [] }
      - eval_time: 4m
        alertname: QuorateClockJumped
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "The clock of a has jumped; the node follows it after an hour."
              runbook_url: docs/runbook.md#a-clock-has-jumped
      - { eval_time: 2m, alertname: QuorateLogTimeAhead, exp_alerts: [] }
      - eval_time: 4m
        alertname: QuorateLogTimeAhead
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "The log's time is ahead of the clock of a, so relationships expire too early."
              runbook_url: docs/runbook.md#the-time-of-the-log-is-ahead
      - { eval_time: 2m, alertname: QuorateDiskBelowReserve, exp_alerts: [] }
      - eval_time: 4m
        alertname: QuorateDiskBelowReserve
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "The disk of a is nearly full. Without a majority that has room, grants are refused."
              runbook_url: docs/runbook.md#a-disk-is-full
      - { eval_time: 2m, alertname: QuorateFileDamaged, exp_alerts: [] }
      - eval_time: 4m
        alertname: QuorateFileDamaged
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "A file on the disk of a is damaged. Replace the node while the others are whole."
              runbook_url: docs/runbook.md#a-disk-is-corrupt
  # Two clusters: production has no leader, loses a voter, and says so; staging is well, and grows.
  - interval: 15s
    input_series:
      - { series: 'quorate_leader_known{cluster="production",instance="a"}', values: "0x200" }
      - { series: 'quorate_leader_known{cluster="staging",instance="s"}', values: "1x200" }
      - { series: 'quorate_state_age_seconds{cluster="staging",instance="s"}', values: "0.1x200" }
      - { series: 'quorate_build_info{cluster="production",instance="a"}', values: "1x200" }
      - { series: 'quorate_build_info{cluster="production",instance="b"}', values: "1x100 _x100" }
      - { series: 'quorate_build_info{cluster="staging",instance="s"}', values: "1x200" }
      - { series: 'quorate_build_info{cluster="staging",instance="t"}', values: "_x100 1x100" }
      - series: 'quorate_problems{cluster="production",instance="a",code="NO_RESERVE",runbook="docs/runbook.md#the-voters-bear-no-loss"}'
        values: "1x200"
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateNoLeader
        exp_alerts:
          - exp_labels: { severity: page, cluster: production }
            exp_annotations:
              summary: No leader reaches a majority of the voters. Writes and fully consistent reads fail.
              runbook_url: docs/runbook.md#no-leader
      - eval_time: 33m
        alertname: QuorateNodeDown
        exp_alerts:
          - exp_labels: { severity: page, cluster: production }
            exp_annotations: { summary: Fewer nodes answer than ten minutes ago., runbook_url: docs/runbook.md#a-node-is-down }
      - { eval_time: 14m, alertname: QuorateProblem, exp_alerts: [] }
      - eval_time: 16m
        alertname: QuorateProblem
        exp_alerts:
          - exp_labels: { severity: ticket, cluster: production, code: NO_RESERVE, runbook: docs/runbook.md#the-voters-bear-no-loss }
            exp_annotations: { summary: The status has the problem NO_RESERVE., runbook_url: docs/runbook.md#the-voters-bear-no-loss }
  - interval: 15s
    input_series:
      - { series: 'quorate_problems{cluster="production",instance="a",code="WARNING",warning="OTHER_CLUSTER"}', values: "1x20" }
    alert_rule_test:
      - { eval_time: 1m, alertname: QuorateTwoClusters, exp_alerts: [] }
      - eval_time: 3m
        alertname: QuorateTwoClusters
        exp_alerts:
          - exp_labels: { severity: page, cluster: production }
            exp_annotations:
              summary: Nodes that should form one cluster belong to several, so a revocation does not reach all of them.
              runbook_url: docs/runbook.md#two-clusters-share-addresses
  - interval: 15s
    input_series:
      - { series: 'quorate_problems{cluster="production",instance="a",code="STORE_PAUSED"}', values: "1x20" }
    alert_rule_test:
      - { eval_time: 30s, alertname: QuorateStorePaused, exp_alerts: [] }
      - eval_time: 2m
        alertname: QuorateStorePaused
        exp_alerts:
          - exp_labels: { severity: page, cluster: production }
            exp_annotations:
              summary: A move has stopped with the writes of a store paused, so revocations in that store fail.
              runbook_url: docs/runbook.md#a-store-is-paused
  - interval: 1m
    input_series:
      - { series: 'quorate_problems{cluster="production",instance="a",code="NODE_WARNS",warning="KEYS_DIFFER"}', values: "1x20" }
      - { series: 'quorate_key_expiry_timestamp_seconds{cluster="production",instance="a",kind="cluster"}', values: "86400x20" }
      - { series: 'quorate_key_expiry_timestamp_seconds{cluster="production",instance="a",kind="file"}', values: "864000x20" }
    alert_rule_test:
      - { eval_time: 9m, alertname: QuorateKeyFilesDiffer, exp_alerts: [] }
      - eval_time: 12m
        alertname: QuorateKeyFilesDiffer
        exp_alerts:
          - exp_labels: { severity: ticket, cluster: production }
            exp_annotations:
              summary: The key files of the nodes differ, so a removed key may still work.
              runbook_url: docs/runbook.md#the-key-files-differ
      - eval_time: 12m
        alertname: QuorateKeyExpires
        exp_alerts:
          - exp_labels: { severity: ticket, cluster: production, kind: cluster }
            exp_annotations:
              summary: An API key (cluster) expires within a week.
              runbook_url: docs/runbook.md#an-api-key-expires
  # New certificates of an hour and of three days; one of a year with 20 days left; one with ten days left on a node of 1.0.
  - interval: 1m
    input_series:
      - { series: 'quorate_certificate_not_after_timestamp_seconds{instance="hour",listener="peer",kind="own"}', values: "3600x60" }
      - { series: 'quorate_certificate_not_before_timestamp_seconds{instance="hour",listener="peer",kind="own"}', values: "0x60" }
      - { series: 'quorate_certificate_not_after_timestamp_seconds{instance="days",listener="peer",kind="own"}', values: "259200x60" }
      - { series: 'quorate_certificate_not_before_timestamp_seconds{instance="days",listener="peer",kind="own"}', values: "0x60" }
      - { series: 'quorate_certificate_not_after_timestamp_seconds{instance="year",listener="peer",kind="own"}', values: "1728000x60" }
      - { series: 'quorate_certificate_not_before_timestamp_seconds{instance="year",listener="peer",kind="own"}', values: "-29808000x60" }
      - { series: 'quorate_certificate_not_after_timestamp_seconds{instance="old",listener="peer",kind="own"}', values: "864000x60" }
    alert_rule_test:
      - eval_time: 40m
        alertname: QuorateCertificateEndsSoon
        exp_alerts:
          - exp_labels: { severity: ticket, instance: old, listener: peer, kind: own }
            exp_annotations:
              summary: A certificate of old (peer, own) is due for renewal.
              runbook_url: docs/runbook.md#a-certificate-is-about-to-expire
      - eval_time: 50m
        alertname: QuorateCertificateEndsSoon
        exp_alerts:
          - exp_labels: { severity: ticket, instance: old, listener: peer, kind: own }
            exp_annotations:
              summary: A certificate of old (peer, own) is due for renewal.
              runbook_url: docs/runbook.md#a-certificate-is-about-to-expire
          - exp_labels: { severity: ticket, instance: hour, listener: peer, kind: own }
            exp_annotations:
              summary: A certificate of hour (peer, own) is due for renewal.
              runbook_url: docs/runbook.md#a-certificate-is-about-to-expire
      - { eval_time: 50m, alertname: QuorateCertificateEnds, exp_alerts: [] }
      - eval_time: 57m
        alertname: QuorateCertificateEnds
        exp_alerts:
          - exp_labels: { severity: page, instance: hour, listener: peer, kind: own }
            exp_annotations:
              summary: A certificate of hour (peer, own) is about to expire.
              runbook_url: docs/runbook.md#a-certificate-is-about-to-expire
  # One output has an active process and a standby. The other has only a standby.
  - interval: 1m
    input_series:
      - { series: 'quorate_out_active{instance="a",output="search"}', values: "1x10" }
      - { series: 'quorate_out_active{instance="b",output="search"}', values: "0x10" }
      - { series: 'quorate_out_active{instance="c",output="tables"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateOutputInactive
        exp_alerts:
          - exp_labels: { severity: page, output: tables }
            exp_annotations:
              summary: No process of the output tables is active. Its target keeps what was revoked.
              runbook_url: docs/runbook.md#an-output-is-behind
  # Clients give up a tenth of their calls all the time. After an hour, a tenth fails too, for twenty minutes.
  - interval: 1m
    input_series:
      - { series: 'quorate_calls_total{method="CheckPermission",code="OK"}', values: "0+900x120" }
      - { series: 'quorate_calls_total{method="CheckPermission",code="DEADLINE_EXCEEDED"}', values: "0+100x120" }
      - { series: 'quorate_calls_total{method="Check",code="UNAVAILABLE"}', values: "0x60 100+100x19 2000x40" }
    alert_rule_test:
      - { eval_time: 65m, alertname: QuorateErrorBudgetBurnsFast, exp_alerts: [] }
      - eval_time: 78m
        alertname: QuorateErrorBudgetBurnsFast
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: Failed calls have used 2% of a month's error budget within an hour.
              runbook_url: docs/runbook.md#the-error-budget-burns
      - { eval_time: 90m, alertname: QuorateErrorBudgetBurnsFast, exp_alerts: [] }
      - eval_time: 90m
        alertname: QuorateErrorBudgetBurns
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: Failed calls have used 5% of a month's error budget within six hours.
              runbook_url: docs/runbook.md#the-error-budget-burns
  # A tenth of the calls is UNAVAILABLE in each cluster. Only in the first is nothing wrong but the deadlines of its clients.
  - interval: 1m
    input_series:
      - { series: 'quorate_calls_total{cluster="healthy",method="Check",code="OK"}', values: "0+900x30" }
      - { series: 'quorate_calls_total{cluster="healthy",method="Check",code="UNAVAILABLE"}', values: "0+100x30" }
      - { series: 'quorate_ready{cluster="healthy",instance="a"}', values: "1x30" }
      - { series: 'quorate_calls_total{cluster="unready",method="Check",code="OK"}', values: "0+900x30" }
      - { series: 'quorate_calls_total{cluster="unready",method="Check",code="UNAVAILABLE"}', values: "0+100x30" }
      - { series: 'quorate_ready{cluster="unready",instance="a"}', values: "1x30" }
      - { series: 'quorate_calls_total{cluster="problem",method="Check",code="OK"}', values: "0+900x30" }
      - { series: 'quorate_calls_total{cluster="problem",method="Check",code="UNAVAILABLE"}', values: "0+100x30" }
      - { series: 'quorate_ready{cluster="problem",instance="a"}', values: "1x30" }
      - { series: 'quorate_calls_total{cluster="elections",method="Check",code="OK"}', values: "0+900x30" }
      - { series: 'quorate_calls_total{cluster="elections",method="Check",code="UNAVAILABLE"}', values: "0+100x30" }
      - { series: 'quorate_ready{cluster="elections",instance="a"}', values: "1x30" }
      - { series: 'quorate_calls_total{cluster="errors",method="Check",code="OK"}', values: "0+900x30" }
      - { series: 'quorate_calls_total{cluster="errors",method="Check",code="UNAVAILABLE"}', values: "0+100x30" }
      - { series: 'quorate_ready{cluster="errors",instance="a"}', values: "1x30" }
      - { series: 'quorate_leader_changes_total{cluster="healthy",instance="a"}', values: "1x30" }
      - { series: 'quorate_problems{cluster="healthy",code="NODE_WARNS",warning="DISK_FULL"}', values: "1x30" }
      - { series: 'quorate_ready{cluster="unready",instance="b"}', values: "0x30" }
      - { series: 'quorate_problems{cluster="problem",code="SOURCE_UNAVAILABLE"}', values: "1x30" }
      - { series: 'quorate_leader_changes_total{cluster="elections",instance="a"}', values: "0+1x30" }
      - { series: 'quorate_calls_total{cluster="errors",method="Check",code="INTERNAL"}', values: "0+1x30" }
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname=~"QuorateErrorBudgetBurns.*",alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{cluster="unready"}', value: 2 }
          - { labels: '{cluster="problem"}', value: 2 }
          - { labels: '{cluster="elections"}', value: 2 }
          - { labels: '{cluster="errors"}', value: 2 }
