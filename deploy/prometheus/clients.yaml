# Alerts on programs that register observe/metrics. clients_test.yaml has the unit tests.
# A condition that recipes.yaml also sees, from the store, has the same name and remedy there.
groups:
  - name: latchkey-clients
    rules:
      # The two conditions have different labels, so "or" keeps both. The offset spares a single late renewal.
      - alert: LatchkeyHoldLost
        expr: |
          sum by (job, recipe, name, cause) (increase(latchkey_client_losses_total{recipe!="session"}[10m])) > 0
          or (avg_over_time(latchkey_client_suspect_sessions[10m]) > 0.1 and avg_over_time(latchkey_client_suspect_sessions[10m] offset 5m) > 0.1)
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.cause }}{{ $labels.job }} lost a hold of {{ $labels.recipe }}: {{ . }}
            {{- else }}{{ $labels.instance }} often renews its session late, and may lose its locks{{ end }}
          description: "Work under a lost hold may have been cut short. Look for pauses of the process and for network trouble, or raise SessionTTL."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#hold-lost
      # The leader may export no metrics, like a caller of the agent. So while a candidate reaches the cluster and the console
      # reads the elections, the rule in recipes.yaml decides.
      - alert: LatchkeyElectionHasNoLeader
        expr: |
          sum by (name) (latchkey_client_held{recipe="election"}) == 0 and sum by (name) (latchkey_client_waiting{recipe="election"}) > 0
          unless on (name) (
            latchkey_client_waiting{recipe="election"} > 0
            and on (job, instance) latchkey_client_sessions > latchkey_client_suspect_sessions
            and on () (min(latchkey_sample_success{source="locks"}) == 1 unless on () latchkey_sample_restricted == 1)
            unless on (job, instance, name) rate(latchkey_client_retried_errors_total{recipe="election"}[2m]) > 0
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "election {{ $labels.name }} has candidates, and no scraped process leads"
          description: "The console shows the leader. If there is none, check the candidates' health checks and the cluster."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#election-leaderless
      - alert: LatchkeyHandlersFail
        expr: >
          sum by (recipe, name, group) (rate(latchkey_client_processed_total{outcome=~"retry|dead"}[5m]))
          / sum by (recipe, name, group) (rate(latchkey_client_processed_total[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "more than 10% of the attempts in {{ $labels.recipe }} {{ $labels.name }} fail"
          description: "The console shows the last errors."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-fail
      - alert: LatchkeySendsFail
        expr: sum by (recipe, name, outcome) (rate(latchkey_client_sent_total{outcome!~"ok|staged|duplicate|canceled"}[5m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "sends to {{ $labels.recipe }} {{ $labels.name }} keep failing: {{ $labels.outcome }}"
          description: "For busy and no_space, drain the backlog. Otherwise check the cluster and the producers' logs."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#sends-fail
      - alert: LatchkeyHandlersHang
        expr: min_over_time(latchkey_client_abandoned_handlers[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has hung handlers of {{ $labels.recipe }} {{ $labels.name }}"
          description: "They ignore their contexts and occupy slots. The log names their jobs. A restart frees the slots."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#handlers-hang
      - alert: LatchkeyWorkDropped
        # A series begins with its first drop, which increase() does not see. The gap of a failed scrape is no beginning.
        # An outbox drops duplicates in normal operation, so they must not fire.
        expr: >
          sum by (recipe, name, group, reason) (
            (latchkey_client_dropped_total{reason!="duplicate"} unless last_over_time(latchkey_client_dropped_total[5m] offset 10m))
            or increase(latchkey_client_dropped_total{reason!="duplicate"}[10m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.recipe }} {{ $labels.name }} has deleted unprocessed work: {{ $labels.reason }}"
          description: "Add consumers, or raise the TTL, the retention or the limits of the dead letters."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#work-dropped
      # All processes that use a table report the same rows. A retried row keeps its age, so one high sample must not fire.
      - alert: LatchkeyOutboxRowsWait
        expr: max by (job, name) (latchkey_client_outbox_oldest_age_seconds) > 300
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "rows for {{ $labels.name }} have waited over five minutes in the outbox of {{ $labels.job }}"
          description: "Start a process that calls the outbox's Run, or read the error in its log."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#outbox-rows-wait
      # A relay that cannot reach its database cannot measure the rows. A full queue matters only when they get old.
      - alert: LatchkeyOutboxRelayFails
        expr: sum by (job, instance, name) (rate(latchkey_client_retried_errors_total{recipe="outbox",cause!="busy"}[3m])) > 0
        for: 7m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to relay the outbox of {{ $labels.name }}"
          description: "Its log has the error. Check its SQL database and the cluster."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#outbox-relay-fails
      - alert: LatchkeyOutboxRowsRefused
        expr: max by (job, name) (latchkey_client_outbox_refused_rows) > 0
        labels: {severity: warning}
        annotations:
          summary: "the outbox of {{ $labels.job }} has refused rows for {{ $labels.name }}"
          description: "The column refused of latchkey_outbox has the reason. Retry or delete the rows."
          runbook_url: https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#outbox-rows-refused
