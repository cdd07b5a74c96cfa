# promtool test rules clients_test.yaml
# Each test has one series that must raise the alert, and others that must not.
rule_files: [clients.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_losses_total{job="app",recipe="lock",cause="session_expired"}', values: 0+0x15 1+0x15}
      - {series: 'latchkey_client_losses_total{job="app",recipe="lock",cause="broken"}', values: 3+0x30}
      - {series: 'latchkey_client_losses_total{job="app",recipe="session",cause="session_expired"}', values: 0+0x15 1+0x15}
    alert_rule_test:
      - {eval_time: 30m, alertname: LatchkeyHoldLost}
      - eval_time: 20m
        alertname: LatchkeyHoldLost
        exp_alerts:
          - exp_labels: {severity: warning, job: app, recipe: lock, cause: session_expired}
            exp_annotations:
              summary: "app lost a hold of lock: session_expired"
              description: "Work under a lost hold may have been cut short. Look for pauses of the process and for network trouble, or raise SessionTTL."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#hold-lost
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_suspect_sessions{instance="a"}', values: 1+0x30}
      - {series: 'latchkey_client_suspect_sessions{instance="once"}', values: 0+0x17 1 0+0x12}
    alert_rule_test:
      - {eval_time: 4m, alertname: LatchkeyHoldLost}
      - eval_time: 20m
        alertname: LatchkeyHoldLost
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a often renews its session late, and may lose its locks"
              description: "Work under a lost hold may have been cut short. Look for pauses of the process and for network trouble, or raise SessionTTL."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#hold-lost
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_held{recipe="election",name="a"}', values: 0+0x30}
      - {series: 'latchkey_client_waiting{recipe="election",name="a"}', values: 1+0x30}
      - {series: 'latchkey_client_held{recipe="election",name="led",instance="1"}', values: 1+0x30}
      - {series: 'latchkey_client_held{recipe="election",name="led",instance="2"}', values: 0+0x30}
      - {series: 'latchkey_client_waiting{recipe="election",name="led",instance="2"}', values: 1+0x30}
      - {series: 'latchkey_client_held{recipe="election",name="over"}', values: 0+0x30}
      - {series: 'latchkey_client_waiting{recipe="election",name="over"}', values: 0+0x30}
    alert_rule_test:
      - {eval_time: 1m, alertname: LatchkeyElectionHasNoLeader}
      - eval_time: 20m
        alertname: LatchkeyElectionHasNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, name: a}
            exp_annotations:
              summary: "election a has candidates, and no scraped process leads"
              description: "The console shows the leader. If there is none, check the candidates' health checks and the cluster."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#election-leaderless
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_processed_total{recipe="queue",name="a",outcome="ok"}', values: 0+80x30}
      - {series: 'latchkey_client_processed_total{recipe="queue",name="a",outcome="retry"}', values: 0+20x30}
      - {series: 'latchkey_client_processed_total{recipe="queue",name="rare",outcome="ok"}', values: 0+99x30}
      - {series: 'latchkey_client_processed_total{recipe="queue",name="rare",outcome="dead"}', values: 0+1x30}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyHandlersFail}
      - eval_time: 20m
        alertname: LatchkeyHandlersFail
        exp_alerts:
          - exp_labels: {severity: warning, recipe: queue, name: a}
            exp_annotations:
              summary: "more than 10% of the attempts in queue a fail"
              description: "The console shows the last errors."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-fail
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_sent_total{recipe="topic",name="a",outcome="no_space"}', values: 0+5x30}
      - {series: 'latchkey_client_sent_total{recipe="topic",name="a",outcome="duplicate"}', values: 0+5x30}
      - {series: 'latchkey_client_sent_total{recipe="topic",name="once",outcome="uncertain"}', values: 0+0x10 1+0x20}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeySendsFail}
      - eval_time: 20m
        alertname: LatchkeySendsFail
        exp_alerts:
          - exp_labels: {severity: critical, recipe: topic, name: a, outcome: no_space}
            exp_annotations:
              summary: "sends to topic a keep failing: no_space"
              description: "For busy and no_space, drain the backlog. Otherwise check the cluster and the producers' logs."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#sends-fail
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_abandoned_handlers{instance="a",recipe="queue",name="mail"}', values: 0 1+0x30}
      - {series: 'latchkey_client_abandoned_handlers{instance="slow",recipe="queue",name="mail"}', values: 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1}
      - {series: 'latchkey_client_dropped_total{recipe="queue",name="mail",reason="expired"}', values: _x5 3+0x25}
    alert_rule_test:
      - eval_time: 20m
        alertname: LatchkeyHandlersHang
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, recipe: queue, name: mail}
            exp_annotations:
              summary: "a has hung handlers of queue mail"
              description: "They ignore their contexts and occupy slots. The log names their jobs. A restart frees the slots."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-hang
      - eval_time: 8m
        alertname: LatchkeyWorkDropped
        exp_alerts:
          - exp_labels: {severity: warning, recipe: queue, name: mail, reason: expired}
            exp_annotations:
              summary: "queue mail has deleted unprocessed work: expired"
              description: "Add consumers, or raise the TTL, the retention or the limits of the dead letters."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-dropped
      - {eval_time: 25m, alertname: LatchkeyWorkDropped}
  # The leader is not scraped. The alert needs a reason to doubt the console or the candidate; each lasts for five minutes.
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_held{recipe="election",name="a",instance="1"}', values: 0x70}
      - {series: 'latchkey_client_waiting{recipe="election",name="a",instance="1"}', values: 1x70}
      - {series: 'latchkey_client_sessions{instance="1"}', values: 1x9 0x4 1x55}
      - {series: 'latchkey_client_suspect_sessions{instance="1"}', values: 0x19 1x4 0x45}
      - {series: 'latchkey_client_retried_errors_total{recipe="election",name="a",instance="1"}', values: 0x29 1+1x4 5x35}
      - {series: 'latchkey_sample_restricted{instance="c"}', values: 0x39 1x4 0x14 stale}
      - {series: 'latchkey_sample_success{instance="c",source="locks"}', values: 1x49 0x4 1x4 stale}
      - {series: 'latchkey_sample_success{instance="d",source="locks"}', values: 1x59 stale}
    alert_rule_test:
      - {eval_time: 9m, alertname: LatchkeyElectionHasNoLeader}
      - eval_time: 14m
        alertname: LatchkeyElectionHasNoLeader
        exp_alerts: &leaderless
          - exp_labels: {severity: critical, name: a}
            exp_annotations:
              summary: "election a has candidates, and no scraped process leads"
              description: "The console shows the leader. If there is none, check the candidates' health checks and the cluster."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#election-leaderless
      - {eval_time: 19m, alertname: LatchkeyElectionHasNoLeader}
      - {eval_time: 24m, alertname: LatchkeyElectionHasNoLeader, exp_alerts: *leaderless}
      - {eval_time: 29m, alertname: LatchkeyElectionHasNoLeader}
      - {eval_time: 34m, alertname: LatchkeyElectionHasNoLeader, exp_alerts: *leaderless}
      - {eval_time: 39m, alertname: LatchkeyElectionHasNoLeader}
      - {eval_time: 44m, alertname: LatchkeyElectionHasNoLeader, exp_alerts: *leaderless}
      - {eval_time: 49m, alertname: LatchkeyElectionHasNoLeader}
      - {eval_time: 54m, alertname: LatchkeyElectionHasNoLeader, exp_alerts: *leaderless}
      - {eval_time: 59m, alertname: LatchkeyElectionHasNoLeader}
      - {eval_time: 64m, alertname: LatchkeyElectionHasNoLeader, exp_alerts: *leaderless}
  - interval: 1m
    input_series:
      - {series: 'latchkey_client_outbox_oldest_age_seconds{job="app",instance="1",name="queue/a"}', values: 0+60x20 0x10}
      - {series: 'latchkey_client_outbox_oldest_age_seconds{job="app",instance="2",name="queue/a"}', values: 0+60x20 0x10}
      - {series: 'latchkey_client_outbox_oldest_age_seconds{job="app",instance="1",name="queue/busy"}', values: 20x30}
      - {series: 'latchkey_client_outbox_refused_rows{job="app",instance="1",name="queue/a"}', values: 2x20 0x10}
      - {series: 'latchkey_client_outbox_refused_rows{job="app",instance="2",name="queue/a"}', values: 2x20 0x10}
      - {series: 'latchkey_client_outbox_refused_rows{job="app",instance="1",name="queue/busy"}', values: 0x30}
      - {series: 'latchkey_client_retried_errors_total{instance="1",recipe="outbox",name="queue/a",cause="error"}', values: 0+9x20 180x10}
      - {series: 'latchkey_client_retried_errors_total{instance="1",recipe="outbox",name="queue/busy",cause="busy"}', values: 0+9x30}
      - {series: 'latchkey_client_retried_errors_total{instance="1",recipe="queue",name="a",cause="error"}', values: 0+9x30}
    alert_rule_test:
      - {eval_time: 5m, alertname: LatchkeyOutboxRowsWait}
      - {eval_time: 5m, alertname: LatchkeyOutboxRelayFails}
      - eval_time: 10m
        alertname: LatchkeyOutboxRowsWait
        exp_alerts:
          - exp_labels: {severity: critical, job: app, name: queue/a}
            exp_annotations:
              summary: "rows for queue/a have waited over five minutes in the outbox of app"
              description: "Start a process that calls the outbox's Run, or read the error in its log."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#outbox-rows-wait
      - eval_time: 10m
        alertname: LatchkeyOutboxRelayFails
        exp_alerts:
          - exp_labels: {severity: warning, instance: "1", name: queue/a}
            exp_annotations:
              summary: "1 keeps failing to relay the outbox of queue/a"
              description: "Its log has the error. Check its SQL database and the cluster."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#outbox-relay-fails
      - eval_time: 10m
        alertname: LatchkeyOutboxRowsRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: app, name: queue/a}
            exp_annotations:
              summary: "the outbox of app has refused rows for queue/a"
              description: "The column refused of latchkey_outbox has the reason. Retry or delete the rows."
              runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#outbox-rows-refused
      - {eval_time: 25m, alertname: LatchkeyOutboxRowsWait}
      - {eval_time: 25m, alertname: LatchkeyOutboxRelayFails}
      - {eval_time: 25m, alertname: LatchkeyOutboxRowsRefused}
