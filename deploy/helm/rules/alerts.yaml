# Alerts on the metrics of members, which have etcd's names: rules for etcd work as well. The job is called latchkey; each
# of its targets is a member's /metrics. alerts_test.yaml has the unit tests.
#
# Conditions that have the same remedy are one alert. Each gets its own value of the label "symptom", because "or" keeps
# only the first of two series with the same labels. "for" is that of the most urgent one; the others look further back.
#
# Each target is scraped at its own moment, so the latest samples of two members are not of the same time. The rules allow for
# scrape intervals of up to a minute; tests/alerts checks that.
groups:
  - name: latchkey
    rules:
      # majority_at_risk counts a target as a voter unless its last response in the past day was that of a learner.
      - alert: LatchkeyMemberDown
        expr: |
          label_replace(up{job="latchkey"} == 0, "symptom", "no_response", "", "")
          or label_replace(etcd_network_active_peers{job="latchkey"} == 0, "symptom", "peer_away", "", "")
          or label_replace(
            sum by (job) (up{job="latchkey"} unless on (job, instance) last_over_time(etcd_server_is_learner[1d]) == 1)
            <= floor(count by (job) (up{job="latchkey"} unless on (job, instance) last_over_time(etcd_server_is_learner[1d]) == 1) / 2) + 1
            and count by (job) (up{job="latchkey"}) > 1,
            "symptom", "majority_at_risk", "", "")
        for: 1m
        labels:
          severity: '{{ if eq $labels.symptom "majority_at_risk" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: >-
            {{ if eq $labels.symptom "no_response" }}{{ $labels.instance }} does not respond
            {{- else if eq $labels.symptom "peer_away" }}{{ $labels.instance }} is not connected to member {{ $labels.Remote }}
            {{- else }}with one member less, {{ $labels.job }} has no majority{{ end }}
          description: "Bring the member back before anything else is changed. If it runs, check addresses, firewall and certificates."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#member-down
      - alert: LatchkeyNoLeader
        expr: etcd_server_has_leader{job="latchkey"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows of no leader"
          description: "It serves no writes and no linearizable reads. Either a majority is down, or the network keeps it from them."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#no-leader
      - alert: LatchkeyMembersNotScraped
        expr: absent(up{job="latchkey"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the job {{ $labels.job }} has no targets"
          description: "No other alert on members can fire. Check the discovery of targets, and the name of the job."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#not-seen
      # Every member reports every learner, also one that has never started. The view of a member without a leader may be out
      # of date.
      - alert: LatchkeyLearnerNotPromoted
        expr: |
          max by (job, member) (latchkey_member_is_learner{job="latchkey"} unless on (job, instance) etcd_server_has_leader == 0) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "member {{ or $labels.member $labels.instance }} has been a learner for over 10 minutes"
          description: "It has no vote, so it does not help the cluster to bear a failure. Run member replace again, member promote, or member remove."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#learner-not-promoted
      # entries_behind never exceeds the real lag. Its minimum includes the step right after the member's scrape, where the
      # offset leaves only commit indexes from before that scrape. Its second condition compares two values of one scrape.
      # The alert can miss a steady lag of less than one scrape interval.
      - alert: LatchkeyMemberSlow
        expr: |
          label_replace(increase(etcd_server_leader_changes_seen_total{job="latchkey"}[20m]) > 4, "symptom", "leader_changes", "", "")
          or label_replace(
            min_over_time(histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey"}[5m]))[5m:1m]) > 0.1,
            "symptom", "wal_sync_seconds", "", "")
          or label_replace(
            min_over_time(histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job="latchkey"}[5m]))[5m:1m]) > 5,
            "symptom", "checkpoint_seconds", "", "")
          or label_replace(rate(etcd_server_proposals_failed_total{job="latchkey"}[5m]) > 0.1, "symptom", "failed_writes_per_second", "", "")
          or label_replace(etcd_server_proposals_pending{job="latchkey"} > 10000, "symptom", "waiting_writes", "", "")
          or label_replace(
            min_over_time((
              max by (job) (etcd_server_proposals_committed_total{job="latchkey"} offset 10s)
              - on (job) group_right etcd_server_proposals_applied_total{job="latchkey"}
            )[90s:5s]) > 10000
            or etcd_server_proposals_committed_total{job="latchkey"} - etcd_server_proposals_applied_total{job="latchkey"} > 10000,
            "symptom", "entries_behind", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not keep up: {{ $labels.symptom }} is {{ $value | humanize }}"
          description: "Its disk or its network is too slow for what is written, or --election-timeout is too short for them."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#slow-member
      # The forecast's rate is that of the last hour. Its other conditions require growth that lasts and has not ended.
      - alert: LatchkeyStoreFillsUp
        expr: |
          label_replace(
            latchkey_live_bytes{job="latchkey"} / (etcd_server_quota_backend_bytes{job="latchkey"} > 0) > 0.8,
            "symptom", "nearly_full", "", "")
          or label_replace(
            (((etcd_server_quota_backend_bytes{job="latchkey"} > 0) - latchkey_live_bytes{job="latchkey"})
            / (deriv(latchkey_live_bytes{job="latchkey"}[1h]) > 0) > 0 < 86400)
            and delta(latchkey_live_bytes{job="latchkey"}[10m]) > 0
            and delta(latchkey_live_bytes{job="latchkey"}[10m] offset 10m) > 0,
            "symptom", "forecast", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} {{ if eq $labels.symptom "forecast" }}will be full in {{ $value | humanizeDuration }} at the present rate
            {{- else }}uses {{ $value | humanizePercentage }} of its quota{{ end }}
          description: "Large queues and topics are refused at 90%, and all puts at 100%. Delete data, add workers, or raise --quota-backend-bytes."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#store-full
      # A snapshot from the leader lies beside the checkpoint. The forecast needs the rate in two periods in a row, so that one
      # large file does not raise it.
      - alert: LatchkeyDiskFillsUp
        expr: |
          label_replace(latchkey_disk_free_bytes{job="latchkey"} < 256 * 2^20, "symptom", "nearly_full", "", "")
          or label_replace(
            latchkey_disk_free_bytes{job="latchkey"}
            < on (job) group_left max by (job) (etcd_mvcc_db_total_size_in_bytes{job="latchkey"}) + 256 * 2^20,
            "symptom", "no_room_for_snapshot", "", "")
          or label_replace(
            latchkey_disk_free_bytes{job="latchkey"}
            < -24 * delta(latchkey_disk_free_bytes{job="latchkey"}[10m])
            < -24 * delta(latchkey_disk_free_bytes{job="latchkey"}[10m] offset 10m),
            "symptom", "full_in_four_hours", "", "")
        for: 5m
        labels:
          severity: '{{ if eq $labels.symptom "nearly_full" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: "the disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B free: {{ $labels.symptom }}"
          description: "A member exits when its disk is full, and equal disks fill at the same write. Delete other files, or enlarge the disk."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#disk-full
      # With authentication, the client port reports only the fullest prefix, and without the label.
      - alert: LatchkeyPrefixNearQuota
        expr: |
          max by (job, prefix) (
            latchkey_prefix_quota_used_bytes{job="latchkey"} / latchkey_prefix_quota_limit_bytes{job="latchkey"}
            unless on (job, instance) etcd_server_has_leader == 0
          ) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the {{ with $labels.prefix }}prefix {{ . }}{{ else }}fullest prefix{{ end }} uses {{ $value | humanizePercentage }} of its quota"
          description: "Its queues and topics are refused at 90%, and its puts at 100%. Delete data, add workers, or raise the limit with latchkey quota set."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#prefix-full
      - alert: LatchkeyAlarm
        expr: latchkey_alarms{job="latchkey"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has raised the alarm {{ $labels.alarm }}"
          description: "NOSPACE: the quota is used up, puts are refused. CORRUPT: members do not agree; replace the one that is named."
          runbook_url: >-
            {{ if eq $labels.alarm "NOSPACE" }}https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#store-full
            {{- else }}https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#corruption{{ end }}
      - alert: LatchkeyFileDescriptors
        expr: process_open_fds{job="latchkey"} / process_max_fds{job="latchkey"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: "Each connection takes one. Raise the limit (LimitNOFILE), or look for clients that do not close."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#file-descriptors
      - alert: LatchkeyBackupsFail
        expr: |
          label_replace(
            latchkey_backup_age_seconds{job="latchkey"} > 2 * latchkey_backup_interval_seconds{job="latchkey"},
            "symptom", "too_old", "", "")
          or label_replace(increase(latchkey_backup_failures_total{job="latchkey"}[10m]) > 0, "symptom", "errors", "", "")
        for: 15m
        labels:
          severity: '{{ if eq $labels.symptom "too_old" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: >-
            {{ $labels.instance }} {{ if eq $labels.symptom "too_old" }}has no backup from the last two intervals
            {{- else }}cannot write backups{{ end }}
          description: "Look for \"backup failed\" in its log. Without that line, the backup directory may hang, or the member has not joined."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backup-late
      # "ignoring" leaves only the more urgent symptom of a certificate.
      - alert: LatchkeyCertificateExpires
        expr: |
          label_replace(latchkey_certificate_end_seconds{job="latchkey"} - time() < 2 * 86400, "symptom", "two_days", "", "")
          or ignoring (symptom)
          label_replace(latchkey_certificate_end_seconds{job="latchkey"} - time() < 14 * 86400, "symptom", "two_weeks", "", "")
        for: 5m
        labels:
          severity: '{{ if eq $labels.symptom "two_days" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: >-
            the certificate {{ $labels.for }} of {{ $labels.instance }} expires within
            {{ if eq $labels.symptom "two_days" }}2 days, or has expired{{ else }}14 days{{ end }}
          description: "Replace the file; no restart is needed. For certificates that live less than 30 days, lower the thresholds."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#certificate-expires
