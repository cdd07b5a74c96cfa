# promtool test rules alerts_test.yaml
# Each test has series that must raise the alert, and others that must not.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'latchkey_backup_age_seconds{job="latchkey",instance="stuck"}', values: 6600+60x30}
      - {series: 'latchkey_backup_age_seconds{job="latchkey",instance="never"}', values: Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf}
      - {series: 'latchkey_backup_age_seconds{job="latchkey",instance="starting"}', values: Inf Inf 0+60x28}
      - {series: 'latchkey_backup_age_seconds{job="latchkey",instance="daily"}', values: 80000+60x30}
      - {series: 'latchkey_backup_interval_seconds{job="latchkey",instance="stuck"}', values: 3600+0x30}
      - {series: 'latchkey_backup_interval_seconds{job="latchkey",instance="never"}', values: 3600+0x30}
      - {series: 'latchkey_backup_interval_seconds{job="latchkey",instance="starting"}', values: 3600+0x30}
      - {series: 'latchkey_backup_interval_seconds{job="latchkey",instance="daily"}', values: 86400+0x30}
    alert_rule_test:
      - {eval_time: 14m, alertname: LatchkeyBackupsFail}
      - eval_time: 30m
        alertname: LatchkeyBackupsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: latchkey, instance: stuck, symptom: too_old}
            exp_annotations:
              summary: "stuck has no backup from the last two intervals"
              description: "Look for \"backup failed\" in its log. Without that line, the backup directory may hang, or the member has not joined."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backup-late
          - exp_labels: {severity: critical, job: latchkey, instance: never, symptom: too_old}
            exp_annotations:
              summary: "never has no backup from the last two intervals"
              description: "Look for \"backup failed\" in its log. Without that line, the backup directory may hang, or the member has not joined."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backup-late
  - interval: 1m
    input_series:
      - {series: 'latchkey_backup_failures_total{job="latchkey",instance="full"}', values: 0+1x30}
      - {series: 'latchkey_backup_failures_total{job="latchkey",instance="once"}', values: 0+0x5 1+0x25}
    alert_rule_test:
      - {eval_time: 10m, alertname: LatchkeyBackupsFail}
      - eval_time: 22m
        alertname: LatchkeyBackupsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, instance: full, symptom: errors}
            exp_annotations:
              summary: "full cannot write backups"
              description: "Look for \"backup failed\" in its log. Without that line, the backup directory may hang, or the member has not joined."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backup-late
  - interval: 1m
    input_series:
      - {series: 'latchkey_certificate_end_seconds{job="latchkey",instance="a",for="members-ca"}', values: 864000+0x70}
      - {series: 'latchkey_certificate_end_seconds{job="latchkey",instance="a",for="members"}', values: 8640000+0x70}
      - {series: 'latchkey_certificate_end_seconds{job="latchkey",instance="b",for="clients"}', values: 60+0x20 8640000+0x50}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyCertificateExpires}
      - eval_time: 10m
        alertname: LatchkeyCertificateExpires
        exp_alerts:
          - exp_labels: {severity: critical, job: latchkey, instance: b, for: clients, symptom: two_days}
            exp_annotations:
              summary: "the certificate clients of b expires within 2 days, or has expired"
              description: "Replace the file; no restart is needed. For certificates that live less than 30 days, lower the thresholds."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#certificate-expires
          - exp_labels: {severity: warning, job: latchkey, instance: a, for: members-ca, symptom: two_weeks}
            exp_annotations:
              summary: "the certificate members-ca of a expires within 14 days"
              description: "Replace the file; no restart is needed. For certificates that live less than 30 days, lower the thresholds."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#certificate-expires
      - eval_time: 30m
        alertname: LatchkeyCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, instance: a, for: members-ca, symptom: two_weeks}
            exp_annotations:
              summary: "the certificate members-ca of a expires within 14 days"
              description: "Replace the file; no restart is needed. For certificates that live less than 30 days, lower the thresholds."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#certificate-expires
  - interval: 1m
    input_series:
      - {series: 'latchkey_live_bytes{job="latchkey",instance="growing"}', values: 0+60x60}
      - {series: 'latchkey_live_bytes{job="latchkey",instance="slow"}', values: 0+15x60}
      - {series: 'latchkey_live_bytes{job="latchkey",instance="burst"}', values: 0+1000x10 10000+0x49}
      - {series: 'latchkey_live_bytes{job="latchkey",instance="draining"}', values: 20000-60x60}
      - {series: 'latchkey_live_bytes{job="latchkey",instance="unlimited"}', values: 0+60x60}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey",instance="growing"}', values: 39630+0x60}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey",instance="slow"}', values: 39630+0x60}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey",instance="burst"}', values: 39630+0x60}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey",instance="draining"}', values: 39630+0x60}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey",instance="unlimited"}', values: -1+0x60}
    alert_rule_test:
      - {eval_time: 10m, alertname: LatchkeyStoreFillsUp}
      - eval_time: 60m
        alertname: LatchkeyStoreFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, instance: growing, symptom: forecast}
            exp_annotations:
              summary: "growing will be full in 10h 0m 30s at the present rate"
              description: "Large queues and topics are refused at 90%, and all puts at 100%. Delete data, add workers, or raise --quota-backend-bytes."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#store-full
  # Each symptom of one member is an alert of its own.
  - interval: 1m
    input_series:
      - {series: 'latchkey_live_bytes{job="latchkey",instance="a"}', values: 86400+60x60}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey",instance="a"}', values: 100000+0x60}
      - {series: 'latchkey_backup_failures_total{job="latchkey",instance="a"}', values: 0+1x60}
      - {series: 'latchkey_backup_age_seconds{job="latchkey",instance="a"}', values: 9000+60x60}
      - {series: 'latchkey_backup_interval_seconds{job="latchkey",instance="a"}', values: 3600+0x60}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyStoreFillsUp}
      - eval_time: 60m
        alertname: LatchkeyStoreFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: nearly_full}
            exp_annotations:
              summary: "a uses 90% of its quota"
              description: "Large queues and topics are refused at 90%, and all puts at 100%. Delete data, add workers, or raise --quota-backend-bytes."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#store-full
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: forecast}
            exp_annotations:
              summary: "a will be full in 2h 46m 40s at the present rate"
              description: "Large queues and topics are refused at 90%, and all puts at 100%. Delete data, add workers, or raise --quota-backend-bytes."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#store-full
      - eval_time: 60m
        alertname: LatchkeyBackupsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: latchkey, instance: a, symptom: too_old}
            exp_annotations:
              summary: "a has no backup from the last two intervals"
              description: "Look for \"backup failed\" in its log. Without that line, the backup directory may hang, or the member has not joined."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backup-late
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: errors}
            exp_annotations:
              summary: "a cannot write backups"
              description: "Look for \"backup failed\" in its log. Without that line, the backup directory may hang, or the member has not joined."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backup-late
  - interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="latchkey",instance="a"}', values: 0+0x14 6+0x15}
      - {series: 'etcd_server_leader_changes_seen_total{job="latchkey",instance="b"}', values: 0+0x14 3+0x15}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey",instance="a",le="0.1"}', values: 0+0x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey",instance="a",le="1.1"}', values: 0+60x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey",instance="a",le="+Inf"}', values: 0+60x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey",instance="spike",le="0.1"}', values: 0+60x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey",instance="spike",le="1.1"}', values: 0+60x15 1260+60x14}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey",instance="spike",le="+Inf"}', values: 0+60x15 1260+60x14}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="latchkey",instance="a",le="5"}', values: 0+0x30}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="latchkey",instance="a",le="15"}', values: 0+60x30}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="latchkey",instance="a",le="+Inf"}', values: 0+60x30}
      - {series: 'etcd_server_proposals_failed_total{job="latchkey",instance="a"}', values: 0+60x30}
      - {series: 'etcd_server_proposals_failed_total{job="latchkey",instance="b"}', values: 0+1x30}
      - {series: 'etcd_server_proposals_pending{job="latchkey",instance="a"}', values: 20000+0x30}
      - {series: 'etcd_server_proposals_pending{job="latchkey",instance="b"}', values: 500+0x30}
      - {series: 'etcd_server_proposals_committed_total{job="latchkey",instance="b"}', values: 50000+0x30}
      - {series: 'etcd_server_proposals_applied_total{job="latchkey",instance="a"}', values: 20000+0x30}
      - {series: 'etcd_server_proposals_applied_total{job="latchkey",instance="b"}', values: 49000+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyMemberSlow}
      - eval_time: 21m
        alertname: LatchkeyMemberSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: leader_changes}
            exp_annotations:
              summary: "a does not keep up: leader_changes is 6"
              description: "Its disk or its network is too slow for what is written, or --election-timeout is too short for them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#slow-member
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: wal_sync_seconds}
            exp_annotations:
              summary: "a does not keep up: wal_sync_seconds is 1.09"
              description: "Its disk or its network is too slow for what is written, or --election-timeout is too short for them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#slow-member
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: checkpoint_seconds}
            exp_annotations:
              summary: "a does not keep up: checkpoint_seconds is 14.9"
              description: "Its disk or its network is too slow for what is written, or --election-timeout is too short for them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#slow-member
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: failed_writes_per_second}
            exp_annotations:
              summary: "a does not keep up: failed_writes_per_second is 1"
              description: "Its disk or its network is too slow for what is written, or --election-timeout is too short for them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#slow-member
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: waiting_writes}
            exp_annotations:
              summary: "a does not keep up: waiting_writes is 20k"
              description: "Its disk or its network is too slow for what is written, or --election-timeout is too short for them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#slow-member
          - exp_labels: {severity: warning, job: latchkey, instance: a, symptom: entries_behind}
            exp_annotations:
              summary: "a does not keep up: entries_behind is 30k"
              description: "Its disk or its network is too slow for what is written, or --election-timeout is too short for them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#slow-member
  - interval: 1m
    input_series:
      - {series: 'up{job="latchkey",instance="a"}', values: 1+0x30}
      - {series: 'up{job="latchkey",instance="b"}', values: 1+0x30}
      - {series: 'up{job="latchkey",instance="c"}', values: 1+0x9 0+0x20}
      - {series: 'etcd_network_active_peers{job="latchkey",instance="a",Remote="b"}', values: 1+0x30}
      - {series: 'etcd_network_active_peers{job="latchkey",instance="a",Remote="c"}', values: 1+0x9 0+0x20}
      - {series: 'etcd_server_has_leader{job="latchkey",instance="a"}', values: 1+0x30}
      - {series: 'etcd_server_has_leader{job="latchkey",instance="b"}', values: 1+0x9 0+0x20}
    alert_rule_test:
      - {eval_time: 10m, alertname: LatchkeyMemberDown}
      - eval_time: 12m
        alertname: LatchkeyMemberDown
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, instance: c, symptom: no_response}
            exp_annotations:
              summary: "c does not respond"
              description: "Bring the member back before anything else is changed. If it runs, check addresses, firewall and certificates."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#member-down
          - exp_labels: {severity: warning, job: latchkey, instance: a, Remote: c, symptom: peer_away}
            exp_annotations:
              summary: "a is not connected to member c"
              description: "Bring the member back before anything else is changed. If it runs, check addresses, firewall and certificates."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#member-down
          - exp_labels: {severity: critical, job: latchkey, symptom: majority_at_risk}
            exp_annotations:
              summary: "with one member less, latchkey has no majority"
              description: "Bring the member back before anything else is changed. If it runs, check addresses, firewall and certificates."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#member-down
      - eval_time: 12m
        alertname: LatchkeyNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: latchkey, instance: b}
            exp_annotations:
              summary: "b knows of no leader"
              description: "It serves no writes and no linearizable reads. Either a majority is down, or the network keeps it from them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#no-leader
  - interval: 1m
    input_series:
      - {series: 'latchkey_alarms{job="latchkey",instance="a",alarm="NOSPACE"}', values: 1+0x10}
      - {series: 'latchkey_alarms{job="latchkey",instance="a",alarm="CORRUPT"}', values: 0+0x10}
      - {series: 'latchkey_alarms{job="latchkey",instance="b",alarm="CORRUPT"}', values: 1+0x10}
      - {series: 'process_open_fds{job="latchkey",instance="a"}', values: 900+0x10}
      - {series: 'process_max_fds{job="latchkey",instance="a"}', values: 1000+0x10}
      - {series: 'process_open_fds{job="latchkey",instance="b"}', values: 100+0x10}
      - {series: 'process_max_fds{job="latchkey",instance="b"}', values: 1000+0x10}
    alert_rule_test:
      - eval_time: 1m
        alertname: LatchkeyAlarm
        exp_alerts:
          - exp_labels: {severity: critical, job: latchkey, instance: a, alarm: NOSPACE}
            exp_annotations:
              summary: "a has raised the alarm NOSPACE"
              description: "NOSPACE: the quota is used up, puts are refused. CORRUPT: members do not agree; replace the one that is named."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#store-full
          - exp_labels: {severity: critical, job: latchkey, instance: b, alarm: CORRUPT}
            exp_annotations:
              summary: "b has raised the alarm CORRUPT"
              description: "NOSPACE: the quota is used up, puts are refused. CORRUPT: members do not agree; replace the one that is named."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#corruption
      - eval_time: 6m
        alertname: LatchkeyFileDescriptors
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, instance: a}
            exp_annotations:
              summary: "a uses 90% of its file descriptors"
              description: "Each connection takes one. Raise the limit (LimitNOFILE), or look for clients that do not close."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#file-descriptors
  - interval: 1m
    input_series:
      - {series: 'up{job="other",instance="a"}', values: 1+0x10}
      - {series: 'latchkey_member_is_learner{job="latchkey",instance="a",member="a1"}', values: 0+0x10}
      - {series: 'latchkey_member_is_learner{job="latchkey",instance="a",member="d4"}', values: 1+0x10}
      - {series: 'latchkey_member_is_learner{job="latchkey",instance="b",member="d4"}', values: 1+0x10}
      - {series: 'latchkey_prefix_quota_used_bytes{job="latchkey",instance="a",prefix="shop/"}', values: 800+0x10}
      - {series: 'latchkey_prefix_quota_limit_bytes{job="latchkey",instance="a",prefix="shop/"}', values: 1000+0x10}
      - {series: 'latchkey_prefix_quota_used_bytes{job="latchkey",instance="b",prefix="shop/"}', values: 800+0x10}
      - {series: 'latchkey_prefix_quota_limit_bytes{job="latchkey",instance="b",prefix="shop/"}', values: 1000+0x10}
      - {series: 'latchkey_prefix_quota_used_bytes{job="latchkey",instance="a",prefix="mail/"}', values: 799+0x10}
      - {series: 'latchkey_prefix_quota_limit_bytes{job="latchkey",instance="a",prefix="mail/"}', values: 1000+0x10}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyMembersNotScraped}
      - eval_time: 5m
        alertname: LatchkeyMembersNotScraped
        exp_alerts:
          - exp_labels: {severity: critical, job: latchkey}
            exp_annotations:
              summary: "the job latchkey has no targets"
              description: "No other alert on members can fire. Check the discovery of targets, and the name of the job."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#not-seen
      - {eval_time: 9m, alertname: LatchkeyLearnerNotPromoted}
      - eval_time: 10m
        alertname: LatchkeyLearnerNotPromoted
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, member: d4}
            exp_annotations:
              summary: "member d4 has been a learner for over 10 minutes"
              description: "It has no vote, so it does not help the cluster to bear a failure. Run member replace again, member promote, or member remove."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#learner-not-promoted
      - {eval_time: 4m, alertname: LatchkeyPrefixNearQuota}
      - eval_time: 5m
        alertname: LatchkeyPrefixNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey, prefix: shop/}
            exp_annotations:
              summary: "the prefix shop/ uses 80% of its quota"
              description: "Its queues and topics are refused at 90%, and its puts at 100%. Delete data, add workers, or raise the limit with latchkey quota set."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#prefix-full
  - name: the client port of a cluster with authentication names no prefix
    interval: 1m
    input_series:
      - {series: 'latchkey_prefix_quota_used_bytes{job="latchkey",instance="a"}', values: 850+0x10}
      - {series: 'latchkey_prefix_quota_limit_bytes{job="latchkey",instance="a"}', values: 1000+0x10}
    alert_rule_test:
      - eval_time: 5m
        alertname: LatchkeyPrefixNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, job: latchkey}
            exp_annotations:
              summary: "the fullest prefix uses 85% of its quota"
              description: "Its queues and topics are refused at 90%, and its puts at 100%. Delete data, add workers, or raise the limit with latchkey quota set."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#prefix-full
  - name: a stopped learner does not put the majority at risk
    interval: 1m
    input_series:
      - {series: 'up{job="latchkey",instance="a"}', values: 1x20}
      - {series: 'up{job="latchkey",instance="b"}', values: 1x20}
      - {series: 'up{job="latchkey",instance="c"}', values: 1x15 0x4}
      - {series: 'up{job="latchkey",instance="d"}', values: 1 0x19}
      - {series: 'etcd_server_is_learner{job="latchkey",instance="d"}', values: 1 stale}
    promql_expr_test:
      - expr: count(ALERTS{symptom="majority_at_risk"})
        eval_time: 15m
        exp_samples: []
      - expr: count(ALERTS{symptom="majority_at_risk"})
        eval_time: 20m
        exp_samples: [{labels: "{}", value: 1}]
  - interval: 1m
    input_series:
      - {series: 'latchkey_disk_free_bytes{job="latchkey",instance="a"}', values: 104857600+0x10}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyDiskFillsUp}
      - eval_time: 5m
        alertname: LatchkeyDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: critical, job: latchkey, instance: a, symptom: nearly_full}
            exp_annotations:
              summary: "the disk of a has 100MiB free: nearly_full"
              description: "A member exits when its disk is full, and equal disks fill at the same write. Delete other files, or enlarge the disk."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#disk-full
