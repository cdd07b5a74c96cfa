# Alerts on queues, topics, batches, locks, elections and services. Their metrics come from /metrics of `latchkey console`, or of any
# program that registers observe/clustermetrics. Scrape it under another job than the members. recipes_test.yaml has the unit tests.
#
# Conditions that have the same remedy are one alert. "or" keeps only the first of two series with the same labels: those of
# queues, groups and subscriptions always differ, and other conditions get their own value of the label "symptom".
groups:
  - name: latchkey-recipes
    rules:
      # The figure is 0 during the first five minutes of a stall.
      - alert: LatchkeyWorkStalled
        expr: (latchkey_queue_stalled_seconds > 0 unless latchkey_queue_paused == 1) or latchkey_topic_group_stalled_seconds > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with $labels.queue }}queue {{ . }}{{ else }}group {{ $labels.group }} of topic {{ $labels.topic }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} has had work and no success for {{ $value | humanizeDuration }}
          description: "Its handlers fail, snooze or hang, or none runs. The console shows what they hold, and the dead letters."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-stalled
      # A key alerts as soon as it is blocked, because the topic's retention runs. A queue's group gets two more minutes.
      # The description looks up the key or group and its error. As labels, each new error would start the alert again.
      - alert: LatchkeyKeyOrGroupBlocked
        expr: |
          (latchkey_queue_blocked_groups > 0 and latchkey_queue_blocked_groups offset 2m > 0)
          or latchkey_topic_group_blocked_keys > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with $labels.queue }}queue {{ . }}{{ else }}group {{ $labels.group }} of topic {{ $labels.topic }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} has {{ $value }} blocked {{ if $labels.queue }}group{{ else }}key{{ end }}
            {{- if gt $value 1.0 }}s{{ end }}
          description: >-
            {{ $source := printf "instance=%q,namespace=%q" $labels.instance $labels.namespace }}
            {{- if $labels.queue }}
            {{- range printf "latchkey_queue_blocked_group_info{%s,queue=%q}" $source $labels.queue | query -}}
            Job {{ .Labels.id }} of group {{ printf "%q" .Labels.group }} keeps failing: {{ printf "%q" .Labels.error }}.
            {{ end -}}
            The later jobs of a blocked group wait. Fix the cause, or bury the job with latchkey queue bury.
            {{- else }}
            {{- range printf "latchkey_topic_group_blocked_key_info{%s,topic=%q,group=%q}" $source $labels.topic $labels.group | query -}}
            Message {{ .Labels.offset }} of key {{ printf "%q" .Labels.key }} keeps failing: {{ printf "%q" .Labels.error }}.
            {{ end -}}
            The later messages of a blocked key wait until the retention deletes them. Fix the cause, or bury the message with latchkey topic bury.
            {{- end }}
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#key-or-group-blocked
      - alert: LatchkeyPartitionBlocked
        expr: latchkey_topic_group_blocked_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            group {{ $labels.group }} of topic {{ $labels.topic }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} has blocked partitions
          description: "All keys wait for messages that are snoozed, failing or slow. Use a queue for long delays."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#partition-blocked
      # The age of the oldest job leaves out the jobs of paused tenants.
      - alert: LatchkeyNoWorker
        expr: |
          (latchkey_queue_jobs{state="ready"} > 0 and ignoring (state) (latchkey_queue_workers + latchkey_queue_paused == 0)
            unless ignoring (state) (latchkey_queue_throttled == 1 and latchkey_queue_oldest_job_age_seconds == 0))
          or (latchkey_topic_group_lag_messages > 0 and latchkey_topic_group_unowned_partitions > 0)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with $labels.queue }}queue {{ . }}{{ else }}group {{ $labels.group }} of topic {{ $labels.topic }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} has {{ if $labels.queue }}jobs and no worker{{ else }}partitions without an owner{{ end }}
          description: "Start a worker or member. If none is meant to run, pause the queue or delete the group."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#no-worker
      # Growth has to last for 15 minutes: 10 in the expression, and "for".
      # Where tenants are paused or limited, growth counts only while a job that could run has waited for a minute.
      - alert: LatchkeyBacklog
        expr: |
          label_replace(
            min_over_time(latchkey_queue_jobs{state="ready"}[10m]) > 1000
            and min_over_time(deriv(latchkey_queue_jobs{state="ready"}[10m])[10m:1m]) > 0
            unless ignoring (state) (latchkey_queue_throttled == 1 and latchkey_queue_oldest_job_age_seconds < 60),
            "symptom", "growth", "", "")
          or label_replace(
            min_over_time(latchkey_topic_group_lag_messages[10m]) > 1000
            and min_over_time(deriv(latchkey_topic_group_lag_messages[10m])[10m:1m]) > 0,
            "symptom", "growth", "", "")
          or label_replace(latchkey_queue_oldest_job_age_seconds > 900 and latchkey_queue_paused == 0, "symptom", "old_job", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.queue }}queue {{ . }}{{ else }}group {{ $labels.group }} of topic {{ $labels.topic }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }}
            {{ if eq $labels.symptom "growth" }}keeps falling behind{{ else }}has a job that has waited for more than 15 minutes{{ end }}
          description: "Work comes faster than it is done. Add workers or concurrency, or look for a slow dependency."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backlog
      # A queue's window exceeds the longest default backoff. With the offset, a single failure does not outlast "for".
      - alert: LatchkeyHandlersFail
        expr: |
          (increase(latchkey_queue_failed_attempts_total[12m]) > 0 and increase(latchkey_queue_failed_attempts_total[12m] offset 5m) > 0)
          or latchkey_topic_group_failing_messages > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            the handlers of {{ with $labels.queue }}queue {{ . }}{{ else }}group {{ $labels.group }} of topic {{ $labels.topic }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} keep failing
          description: "The console shows the commonest error."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-fail
      - alert: LatchkeyHandlersHang
        expr: latchkey_queue_abandoned_handlers > 0 or latchkey_topic_group_abandoned_handlers > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.queue }}queue {{ . }}{{ else }}group {{ $labels.group }} of topic {{ $labels.topic }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} has hung handlers
          description: "They ignore their contexts and occupy slots. The console shows their processes. A restart frees the slots."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-hang
      # The follow-ups of batches have their own alert.
      - alert: LatchkeyDeadLetters
        expr: |
          (latchkey_queue_jobs{state="dead"} > 0 unless ignoring (state, set) latchkey_batch_dead_follow_ups)
          or latchkey_topic_group_dead_letters > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.queue }}queue {{ . }}{{ else }}group {{ $labels.group }} of topic {{ $labels.topic }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} has dead letters
          description: >-
            The console shows their last errors. Fix the cause, then redrive or delete them.
            {{- if $labels.queue }} For the jobs of a batch, use Retry (latchkey batch retry) instead:
            after a redrive alone, an ended batch stays failed.{{ end }}
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#dead-letters
      - alert: LatchkeyWorkDropped
        expr: |
          increase(latchkey_queue_expired_jobs_total[10m]) > 0
          or increase(latchkey_topic_group_trimmed_messages_total[10m]) > 0
          or increase(latchkey_topic_subscription_trimmed_messages_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.queue }}queue {{ . }}{{ end }}{{ with $labels.group }}group {{ . }}{{ end }}
            {{- with $labels.subscription }}subscription {{ . }}{{ end }}{{ with $labels.topic }} of topic {{ . }}{{ end }}
            {{- with $labels.namespace }} in {{ . }}{{ end }} has lost
            {{ if $labels.queue }}jobs that did not start within their TTL{{ else }}messages that retention deleted unread{{ end }}
          description: "Add consumers, or raise the TTL or the retention."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-dropped
      - alert: LatchkeyCronMissed
        expr: latchkey_queue_missed_cron_entries > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a cron entry of queue {{ $labels.queue }}{{ with $labels.namespace }} in {{ . }}{{ end }} misses its ticks"
          description: "No process runs the entry, or it cannot enqueue. The console shows which one it is."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#cron-missed
      # The figure is 0 during the first minute.
      - alert: LatchkeyBatchNotSwept
        expr: latchkey_batch_unswept_seconds > 0
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: "batch set {{ $labels.set }}{{ with $labels.namespace }} in {{ . }}{{ end }} has open batches that are not swept"
          description: "They cannot end. Start a process that calls Run, or fix the error that the console shows."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#batch-not-swept
      # A console that has just started needs up to five minutes to see that a slow producer still adds jobs.
      - alert: LatchkeyBatchNotSealed
        expr: latchkey_batch_unsealed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "batch set {{ $labels.set }}{{ with $labels.namespace }} in {{ . }}{{ end }} has a batch that is not sealed"
          description: "Its producer has failed or is blocked. The console shows the batch. Repeat its Create or Start, or cancel it."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#batch-not-sealed
      - alert: LatchkeyFollowUpDead
        expr: latchkey_batch_dead_follow_ups > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "batch set {{ $labels.set }}{{ with $labels.namespace }} in {{ . }}{{ end }} has dead follow-ups"
          description: "The console shows their batches and errors. Fix the cause, then redrive them. Until then, their batches cannot be retried or deleted."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#follow-up-dead
      - alert: LatchkeyElectionHasNoLeader
        expr: latchkey_election_leaderless > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "election {{ $labels.name }}{{ with $labels.namespace }} in {{ . }}{{ end }} has no leader"
          description: "Its candidates fail their health checks, or the last one has crashed. The console shows which."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#election-leaderless
      - alert: LatchkeyServiceDown
        expr: latchkey_service_down > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "service {{ $labels.name }}{{ with $labels.namespace }} in {{ . }}{{ end }} has no instance up"
          description: "Its instances fail their health checks, or the last one has crashed. The console shows which."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#service-empty
      - alert: LatchkeyLockHeldLong
        expr: latchkey_lock_longest_contended_hold_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a {{ $labels.kind }}{{ with $labels.namespace }} in {{ . }}{{ end }} with waiters has been held for more than 15 minutes"
          description: "The console shows the holder, and can request a release or break the lock."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#lock-held-long
      - alert: LatchkeySamplingFails
        expr: latchkey_sample_success == 0 or absent(latchkey_sample_success)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.source }}{{ $labels.instance }} cannot read all {{ . }}
            {{- else }}no metrics of queues, topics and locks are scraped{{ end }}
          description: "Their alerts cannot fire meanwhile. If the console runs, its overview shows the error."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#not-seen
