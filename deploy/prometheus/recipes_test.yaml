# promtool test rules recipes_test.yaml
# Each test has one series that must raise the alert, and others that must not.
rule_files: [recipes.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_jobs{queue="a",state="ready"}', values: 5+0x30}
      - {series: 'latchkey_queue_workers{queue="a"}', values: 0+0x30}
      - {series: 'latchkey_queue_paused{queue="a"}', values: 0+0x30}
      - {series: 'latchkey_queue_jobs{queue="paused",state="ready"}', values: 5+0x30}
      - {series: 'latchkey_queue_workers{queue="paused"}', values: 0+0x30}
      - {series: 'latchkey_queue_paused{queue="paused"}', values: 1+0x30}
      - {series: 'latchkey_queue_jobs{queue="served",state="ready"}', values: 5+0x30}
      - {series: 'latchkey_queue_workers{queue="served"}', values: 2+0x30}
      - {series: 'latchkey_queue_paused{queue="served"}', values: 0+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyNoWorker}
      - eval_time: 30m
        alertname: LatchkeyNoWorker
        exp_alerts:
          - exp_labels: {severity: critical, queue: a, state: ready}
            exp_annotations:
              summary: "queue a has jobs and no worker"
              description: "Start a worker or member. If none is meant to run, pause the queue or delete the group."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#no-worker
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_jobs{queue="a",state="ready"}', values: 2000+100x30}
      - {series: 'latchkey_queue_jobs{queue="draining",state="ready"}', values: 9000-100x30}
      - {series: 'latchkey_queue_jobs{queue="small",state="ready"}', values: 0+10x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyBacklog}
      - eval_time: 30m
        alertname: LatchkeyBacklog
        exp_alerts:
          - exp_labels: {severity: warning, queue: a, state: ready, symptom: growth}
            exp_annotations:
              summary: "queue a keeps falling behind"
              description: "Work comes faster than it is done. Add workers or concurrency, or look for a slow dependency."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backlog
  # Both queues have paused tenants. In "held", no other job waits.
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_jobs{queue="a",state="ready"}', values: 2000+100x30}
      - {series: 'latchkey_queue_oldest_job_age_seconds{queue="a"}', values: 60+10x30}
      - {series: 'latchkey_queue_throttled{queue="a"}', values: 1+0x30}
      - {series: 'latchkey_queue_workers{queue="a"}', values: 0+0x30}
      - {series: 'latchkey_queue_paused{queue="a"}', values: 0+0x30}
      - {series: 'latchkey_queue_jobs{queue="held",state="ready"}', values: 2000+100x30}
      - {series: 'latchkey_queue_oldest_job_age_seconds{queue="held"}', values: 0+0x30}
      - {series: 'latchkey_queue_throttled{queue="held"}', values: 1+0x30}
      - {series: 'latchkey_queue_workers{queue="held"}', values: 0+0x30}
      - {series: 'latchkey_queue_paused{queue="held"}', values: 0+0x30}
    alert_rule_test:
      - eval_time: 30m
        alertname: LatchkeyBacklog
        exp_alerts:
          - exp_labels: {severity: warning, queue: a, state: ready, symptom: growth}
            exp_annotations:
              summary: "queue a keeps falling behind"
              description: "Work comes faster than it is done. Add workers or concurrency, or look for a slow dependency."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backlog
      - eval_time: 30m
        alertname: LatchkeyNoWorker
        exp_alerts:
          - exp_labels: {severity: critical, queue: a, state: ready}
            exp_annotations:
              summary: "queue a has jobs and no worker"
              description: "Start a worker or member. If none is meant to run, pause the queue or delete the group."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#no-worker
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_oldest_job_age_seconds{queue="a"}', values: 0+60x30}
      - {series: 'latchkey_queue_paused{queue="a"}', values: 0+0x30}
      - {series: 'latchkey_queue_oldest_job_age_seconds{queue="paused"}', values: 0+60x30}
      - {series: 'latchkey_queue_paused{queue="paused"}', values: 1+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyBacklog}
      - eval_time: 30m
        alertname: LatchkeyBacklog
        exp_alerts:
          - exp_labels: {severity: warning, queue: a, symptom: old_job}
            exp_annotations:
              summary: "queue a has a job that has waited for more than 15 minutes"
              description: "Work comes faster than it is done. Add workers or concurrency, or look for a slow dependency."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backlog
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_jobs{queue="a",state="dead"}', values: 1+0x30}
      - {series: 'latchkey_queue_jobs{queue="clean",state="dead"}', values: 0+0x30}
      - {series: 'latchkey_queue_jobs{queue="clean",state="ready"}', values: 7+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyDeadLetters}
      - eval_time: 30m
        alertname: LatchkeyDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, queue: a, state: dead}
            exp_annotations:
              summary: "queue a has dead letters"
              description: >-
                The console shows their last errors. Fix the cause, then redrive or delete them.
                For the jobs of a batch, use Retry (latchkey batch retry) instead: after a redrive alone, an ended batch stays failed.
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#dead-letters
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_group_lag_messages{topic="t",group="a"}', values: 3+0x30}
      - {series: 'latchkey_topic_group_unowned_partitions{topic="t",group="a"}', values: 8+0x30}
      - {series: 'latchkey_topic_group_lag_messages{topic="t",group="served"}', values: 3+0x30}
      - {series: 'latchkey_topic_group_unowned_partitions{topic="t",group="served"}', values: 0+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyNoWorker}
      - eval_time: 30m
        alertname: LatchkeyNoWorker
        exp_alerts:
          - exp_labels: {severity: critical, topic: t, group: a}
            exp_annotations:
              summary: "group a of topic t has partitions without an owner"
              description: "Start a worker or member. If none is meant to run, pause the queue or delete the group."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#no-worker
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_group_lag_messages{topic="t",group="a"}', values: 2000+100x30}
      - {series: 'latchkey_topic_group_lag_messages{topic="t",group="recovering"}', values: 9000-100x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyBacklog}
      - eval_time: 30m
        alertname: LatchkeyBacklog
        exp_alerts:
          - exp_labels: {severity: warning, topic: t, group: a, symptom: growth}
            exp_annotations:
              summary: "group a of topic t keeps falling behind"
              description: "Work comes faster than it is done. Add workers or concurrency, or look for a slow dependency."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#backlog
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_group_dead_letters{topic="t",group="a"}', values: 2+0x30}
      - {series: 'latchkey_topic_group_dead_letters{topic="t",group="clean"}', values: 0+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyDeadLetters}
      - eval_time: 30m
        alertname: LatchkeyDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, topic: t, group: a}
            exp_annotations:
              summary: "group a of topic t has dead letters"
              description: "The console shows their last errors. Fix the cause, then redrive or delete them."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#dead-letters
  - interval: 1m
    input_series:
      - {series: 'latchkey_lock_longest_contended_hold_seconds{kind="lock"}', values: 0+60x30}
      - {series: 'latchkey_lock_longest_contended_hold_seconds{kind="semaphore"}', values: 20+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyLockHeldLong}
      - eval_time: 30m
        alertname: LatchkeyLockHeldLong
        exp_alerts:
          - exp_labels: {severity: warning, kind: lock}
            exp_annotations:
              summary: "a lock with waiters has been held for more than 15 minutes"
              description: "The console shows the holder, and can request a release or break the lock."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#lock-held-long
  - interval: 1m
    input_series:
      - {series: 'latchkey_sample_success{instance="c",source="queues"}', values: 1+0x10 stale}
    alert_rule_test:
      - {eval_time: 14m, alertname: LatchkeySamplingFails}
      - eval_time: 20m
        alertname: LatchkeySamplingFails
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "no metrics of queues, topics and locks are scraped"
              description: "Their alerts cannot fire meanwhile. If the console runs, its overview shows the error."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#not-seen
  - interval: 1m
    input_series:
      - {series: 'latchkey_sample_success{instance="c",source="queues"}', values: 0+0x30}
      - {series: 'latchkey_sample_success{instance="c",source="locks"}', values: 1+0x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeySamplingFails}
      - eval_time: 30m
        alertname: LatchkeySamplingFails
        exp_alerts:
          - exp_labels: {severity: warning, instance: c, source: queues}
            exp_annotations:
              summary: "c cannot read all queues"
              description: "Their alerts cannot fire meanwhile. If the console runs, its overview shows the error."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#not-seen
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_failed_attempts_total{namespace="shop/",queue="a"}', values: 0+3x40}
      - {series: 'latchkey_queue_failed_attempts_total{queue="over"}', values: 0 1+0x39}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyHandlersFail}
      - eval_time: 30m
        alertname: LatchkeyHandlersFail
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, queue: a}
            exp_annotations:
              summary: "the handlers of queue a in shop/ keep failing"
              description: "The console shows the commonest error."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-fail
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_abandoned_handlers{namespace="shop/",queue="a"}', values: 1+0x40}
      - {series: 'latchkey_queue_abandoned_handlers{queue="over"}', values: 1 1 0+0x38}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyHandlersHang}
      - eval_time: 30m
        alertname: LatchkeyHandlersHang
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, queue: a}
            exp_annotations:
              summary: "queue a in shop/ has hung handlers"
              description: "They ignore their contexts and occupy slots. The console shows their processes. A restart frees the slots."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-hang
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_expired_jobs_total{namespace="shop/",queue="a"}', values: 0+0x25 3+0x15}
      - {series: 'latchkey_queue_expired_jobs_total{queue="over"}', values: 9+0x40}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyWorkDropped}
      - eval_time: 30m
        alertname: LatchkeyWorkDropped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, queue: a}
            exp_annotations:
              summary: "queue a in shop/ has lost jobs that did not start within their TTL"
              description: "Add consumers, or raise the TTL or the retention."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-dropped
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_group_failing_messages{namespace="shop/",topic="t",group="a"}', values: 2+0x40}
      - {series: 'latchkey_topic_group_failing_messages{topic="t",group="over"}', values: 1 1 0+0x38}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyHandlersFail}
      - eval_time: 30m
        alertname: LatchkeyHandlersFail
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, topic: t, group: a}
            exp_annotations:
              summary: "the handlers of group a of topic t in shop/ keep failing"
              description: "The console shows the commonest error."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-fail
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_group_abandoned_handlers{namespace="shop/",topic="t",group="a"}', values: 1+0x40}
      - {series: 'latchkey_topic_group_abandoned_handlers{topic="t",group="over"}', values: 1 1 0+0x38}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyHandlersHang}
      - eval_time: 30m
        alertname: LatchkeyHandlersHang
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, topic: t, group: a}
            exp_annotations:
              summary: "group a of topic t in shop/ has hung handlers"
              description: "They ignore their contexts and occupy slots. The console shows their processes. A restart frees the slots."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-hang
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_group_trimmed_messages_total{namespace="shop/",topic="t",group="a"}', values: 0+0x25 3+0x15}
      - {series: 'latchkey_topic_group_trimmed_messages_total{topic="t",group="over"}', values: 9+0x40}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyWorkDropped}
      - eval_time: 30m
        alertname: LatchkeyWorkDropped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, topic: t, group: a}
            exp_annotations:
              summary: "group a of topic t in shop/ has lost messages that retention deleted unread"
              description: "Add consumers, or raise the TTL or the retention."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-dropped
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_subscription_trimmed_messages_total{namespace="shop/",topic="t",subscription="a"}', values: 0+0x25 3+0x15}
      - {series: 'latchkey_topic_subscription_trimmed_messages_total{topic="t",subscription="over"}', values: 9+0x40}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyWorkDropped}
      - eval_time: 30m
        alertname: LatchkeyWorkDropped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, topic: t, subscription: a}
            exp_annotations:
              summary: "subscription a of topic t in shop/ has lost messages that retention deleted unread"
              description: "Add consumers, or raise the TTL or the retention."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-dropped
  # Ten minutes of growth, or one failed attempt, raise nothing.
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_jobs{queue="burst",state="ready"}', values: 0+0x20 2000+100x10 0+0x10}
      - {series: 'latchkey_topic_group_lag_messages{topic="t",group="burst"}', values: 0+0x20 2000+100x10 0+0x10}
      - {series: 'latchkey_queue_failed_attempts_total{queue="once"}', values: 0+0x20 1+0x20}
    alert_rule_test:
      - {eval_time: 31m, alertname: LatchkeyBacklog}
      - {eval_time: 31m, alertname: LatchkeyHandlersFail}
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_stalled_seconds{namespace="shop/",queue="a"}', values: 0+0x4 300+60x20}
      - {series: 'latchkey_queue_paused{namespace="shop/",queue="a"}', values: 0+0x25}
      - {series: 'latchkey_queue_stalled_seconds{queue="paused"}', values: 0+0x4 300+60x20}
      - {series: 'latchkey_queue_paused{queue="paused"}', values: 1+0x25}
      - {series: 'latchkey_queue_stalled_seconds{queue="busy"}', values: 0+0x25}
      - {series: 'latchkey_topic_group_stalled_seconds{topic="t",group="a"}', values: 0+0x4 300+60x20}
      - {series: 'latchkey_topic_group_stalled_seconds{topic="t",group="busy"}', values: 0+0x25}
    alert_rule_test:
      - {eval_time: 5m, alertname: LatchkeyWorkStalled}
      - eval_time: 6m
        alertname: LatchkeyWorkStalled
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop/, queue: a}
            exp_annotations:
              summary: "queue a in shop/ has had work and no success for 6m 0s"
              description: "Its handlers fail, snooze or hang, or none runs. The console shows what they hold, and the dead letters."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-stalled
          - exp_labels: {severity: critical, topic: t, group: a}
            exp_annotations:
              summary: "group a of topic t has had work and no success for 6m 0s"
              description: "Its handlers fail, snooze or hang, or none runs. The console shows what they hold, and the dead letters."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-stalled
  - interval: 1m
    input_series:
      - {series: 'latchkey_topic_group_blocked_partitions{topic="t",group="a"}', values: 1+0x10}
      - {series: 'latchkey_topic_group_blocked_partitions{topic="t",group="over"}', values: 1 1 0+0x8}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyPartitionBlocked}
      - eval_time: 5m
        alertname: LatchkeyPartitionBlocked
        exp_alerts:
          - exp_labels: {severity: warning, topic: t, group: a}
            exp_annotations:
              summary: "group a of topic t has blocked partitions"
              description: "All keys wait for messages that are snoozed, failing or slow. Use a queue for long delays."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#partition-blocked
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_missed_cron_entries{queue="a"}', values: 1+0x10}
      - {series: 'latchkey_queue_missed_cron_entries{queue="punctual"}', values: 0+0x10}
      - {series: 'latchkey_election_leaderless{namespace="shop/",name="a"}', values: 1+0x10}
      - {series: 'latchkey_election_leaderless{name="over"}', values: 1 1 stale}
      - {series: 'latchkey_service_down{name="a"}', values: 1+0x10}
      - {series: 'latchkey_service_down{name="over"}', values: 1 1 stale}
    alert_rule_test:
      - eval_time: 5m
        alertname: LatchkeyCronMissed
        exp_alerts:
          - exp_labels: {severity: warning, queue: a}
            exp_annotations:
              summary: "a cron entry of queue a misses its ticks"
              description: "No process runs the entry, or it cannot enqueue. The console shows which one it is."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#cron-missed
      - eval_time: 5m
        alertname: LatchkeyElectionHasNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop/, name: a}
            exp_annotations:
              summary: "election a in shop/ has no leader"
              description: "Its candidates fail their health checks, or the last one has crashed. The console shows which."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#election-leaderless
      - eval_time: 5m
        alertname: LatchkeyServiceDown
        exp_alerts:
          - exp_labels: {severity: critical, name: a}
            exp_annotations:
              summary: "service a has no instance up"
              description: "Its instances fail their health checks, or the last one has crashed. The console shows which."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#service-empty
  - interval: 1m
    input_series:
      - {series: 'latchkey_batch_unswept_seconds{namespace="shop/",set="a"}', values: 60+60x30}
      - {series: 'latchkey_batch_unswept_seconds{set="healthy"}', values: 0+0x30}
    alert_rule_test:
      - {eval_time: 3m, alertname: LatchkeyBatchNotSwept}
      - eval_time: 30m
        alertname: LatchkeyBatchNotSwept
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop/, set: a}
            exp_annotations:
              summary: "batch set a in shop/ has open batches that are not swept"
              description: "They cannot end. Start a process that calls Run, or fix the error that the console shows."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#batch-not-swept
  - interval: 1m
    input_series:
      - {series: 'latchkey_batch_unsealed{namespace="shop/",set="a"}', values: 1+0x30}
      - {series: 'latchkey_batch_unsealed{set="healthy"}', values: 0+0x30}
    alert_rule_test:
      - {eval_time: 3m, alertname: LatchkeyBatchNotSealed}
      - eval_time: 30m
        alertname: LatchkeyBatchNotSealed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, set: a}
            exp_annotations:
              summary: "batch set a in shop/ has a batch that is not sealed"
              description: "Its producer has failed or is blocked. The console shows the batch. Repeat its Create or Start, or cancel it."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#batch-not-sealed
  - interval: 1m
    input_series:
      - {series: 'latchkey_batch_dead_follow_ups{namespace="shop/",set="a",queue="a.done"}', values: 1+0x30}
      - {series: 'latchkey_batch_dead_follow_ups{set="healthy",queue="healthy.done"}', values: 0+0x30}
      - {series: 'latchkey_queue_jobs{namespace="shop/",queue="a.done",state="dead"}', values: 1+0x30}
      - {series: 'latchkey_queue_jobs{queue="a.done",state="dead"}', values: 1+0x30} # an ordinary queue
    alert_rule_test:
      - {eval_time: 3m, alertname: LatchkeyFollowUpDead}
      - eval_time: 30m
        alertname: LatchkeyFollowUpDead
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop/, set: a, queue: a.done}
            exp_annotations:
              summary: "batch set a in shop/ has dead follow-ups"
              description: "The console shows their batches and errors. Fix the cause, then redrive them. Until then, their batches cannot be retried or deleted."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#follow-up-dead
      - eval_time: 30m
        alertname: LatchkeyDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, queue: a.done, state: dead}
            exp_annotations:
              summary: "queue a.done has dead letters"
              description: >-
                The console shows their last errors. Fix the cause, then redrive or delete them.
                For the jobs of a batch, use Retry (latchkey batch retry) instead: after a redrive alone, an ended batch stays failed.
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#dead-letters
  # A changed error does not start the alert again, and each alert names its own key or group.
  - interval: 1m
    input_series:
      - {series: 'latchkey_queue_blocked_groups{queue="a"}', values: 0 1+0x30}
      - {series: 'latchkey_queue_blocked_group_info{queue="a",group="customer-3",id="j1",error="try 1"}', values: _ 1 stale}
      - {series: 'latchkey_queue_blocked_group_info{queue="a",group="customer-3",id="j1",error="try 2"}', values: _ _ 1+0x29}
      - {series: 'latchkey_queue_blocked_groups{queue="a",namespace="brief/"}', values: 0 0 1 1 0+0x27}
      - {series: 'latchkey_queue_blocked_group_info{queue="a",namespace="brief/",group="other",id="j2",error="e"}', values: _ _ 1 1 stale}
      - {series: 'latchkey_queue_blocked_groups{queue="clean"}', values: 0+0x30}
      - {series: 'latchkey_topic_group_blocked_keys{topic="orders",group="billing",namespace="shop/"}', values: 0 0 0 2+0x28}
      - series: 'latchkey_topic_group_blocked_key_info{topic="orders",group="billing",namespace="shop/",key="k",offset="7.0",error="no\naddress"}'
        values: _ _ _ 1+0x28
    alert_rule_test:
      - {eval_time: 2m, alertname: LatchkeyKeyOrGroupBlocked}
      - eval_time: 3m
        alertname: LatchkeyKeyOrGroupBlocked
        exp_alerts:
          - exp_labels: {severity: critical, queue: a}
            exp_annotations:
              summary: "queue a has 1 blocked group"
              description: >-
                Job j1 of group "customer-3" keeps failing: "try 2".
                The later jobs of a blocked group wait. Fix the cause, or bury the job with latchkey queue bury.
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#key-or-group-blocked
          - exp_labels: {severity: critical, topic: orders, group: billing, namespace: shop/}
            exp_annotations:
              summary: "group billing of topic orders in shop/ has 2 blocked keys"
              description: >-
                Message 7.0 of key "k" keeps failing: "no\naddress".
                The later messages of a blocked key wait until the retention deletes them. Fix the cause, or bury the message with latchkey topic bury.
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#key-or-group-blocked
