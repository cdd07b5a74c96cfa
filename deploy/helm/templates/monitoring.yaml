{{- if .Values.monitoring.enabled }}
{{- $name := include "latchkey.name" . }}
{{- $labelArgs := dict "root" . "app" $name "component" "member" "extra" .Values.monitoring.labels }}
{{- $consoleLabelArgs := dict "root" . "app" $name "component" "console" "extra" .Values.monitoring.labels }}
{{- /* The rules take a job for one cluster, so each release has its own. */}}
{{- $job := printf "%s/%s" .Release.Namespace $name -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  endpoints:
    # Only the peers' Service has this port, and it also lists members that are not ready.
    - port: metrics
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        # A member keeps its series when its pod gets a new address.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- if .Values.console.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-console
  labels: {{- include "latchkey.labels" $consoleLabelArgs | nindent 4 }}
spec:
  selector:
    matchLabels: {app: {{ $name }}-console}
  endpoints:
    - port: http
      interval: {{ .Values.monitoring.interval }}
      honorLabels: true # the series have their own label "namespace"
      {{- with .Values.monitoring.consoleSecret }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}-console}
{{- end }}
{{- if .Values.monitoring.alerts }}
{{- $members := .Files.Get "rules/alerts.yaml" | replace `job="latchkey"` (printf "job=%q" $job) | fromYaml }}
{{- $groups := required "rules/alerts.yaml has no rules: it must be a copy of deploy/prometheus/alerts.yaml" $members.groups }}
{{- if .Values.console.enabled }}
  {{- range (.Files.Get "rules/recipes.yaml" | fromYaml).groups }}
    {{- range .rules }}
      {{- /* These rules name no job. Give each metric a selector, and join that with one that it has. */}}
      {{- $expr := regexReplaceAll `\blatchkey_\w+` .expr (printf `${0}{job="%s-console"}` $job) }}
      {{- $_ := set . "expr" (replace "}{" ", " $expr) }}
    {{- end }}
    {{- $groups = append $groups . }}
  {{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
