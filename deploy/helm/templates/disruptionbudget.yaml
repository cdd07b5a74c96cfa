{{- $name := include "latchkey.name" . }}
{{- $labelArgs := dict "root" . "app" $name "component" "member" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
