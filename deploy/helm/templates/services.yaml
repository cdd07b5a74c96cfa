{{- $name := include "latchkey.name" . }}
{{- $labelArgs := dict "root" . "app" $name "component" "member" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members have to find each other before any of them is ready
  selector: {app: {{ $name }}}
  ports:
    - {name: peer, port: 2380}
    - {name: client, port: 2379}
    - {name: metrics, port: 2381}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {name: client, port: 2379}
