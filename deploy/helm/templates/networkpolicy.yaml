{{- if include "latchkey.hasNetworkPolicy" . }}
{{- $name := include "latchkey.name" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" (dict "root" . "app" $name "component" "member") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    # The peer port admits only the members.
    - ports:
        - {protocol: TCP, port: 2380}
      from:
        - podSelector:
            matchLabels: {app: {{ $name }}}
    # The ports for clients and metrics admit the pods of this namespace, and of those that are listed.
    - ports:
        - {protocol: TCP, port: 2379}
        - {protocol: TCP, port: 2381}
      from: {{- include "latchkey.admittedClients" . | nindent 8 }}
{{- if .Values.console.enabled }}
{{- $console := print $name "-console" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $console }}
  labels: {{- include "latchkey.labels" (dict "root" . "app" $console "component" "console") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app: {{ $console }}}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: 2390}
      from: {{- include "latchkey.admittedClients" . | nindent 8 }}
{{- end }}
{{- end }}
