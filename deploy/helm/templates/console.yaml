{{- if .Values.console.enabled }}
{{- $members := include "latchkey.name" . }}
{{- $name := print $members "-console" }}
{{- $labelArgs := dict "root" . "app" $name "component" "console" }}
{{- $podLabelArgs := dict "root" . "app" $name "component" "console" "extra" .Values.podLabels }}
{{- $endpoints := list }}
{{- range until (int .Values.members) }}
  {{- $endpoints = append $endpoints (printf "%s://%s-%d.%s:2379" (include "latchkey.scheme" $) $members . (include "latchkey.domain" $)) }}
{{- end }}
{{- $qualified := print $name ".$(POD_NAMESPACE)" }}
{{- $hosts := concat (list $name $qualified (print $qualified ".svc") (print $qualified ".svc.cluster.local")) (.Values.console.hosts | default list) }}
{{- $guarded := not (empty (include "latchkey.hasNetworkPolicy" .)) }}
{{- $anonymous := dig "allowAnonymous" $guarded .Values.console }}
{{- $containers := .Values.console.allowChanges | default false | ternary (list "console" "changes") (list "console") -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {name: http, port: 2390}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  replicas: 1 # logins are kept in memory
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {{- include "latchkey.podLabels" $podLabelArgs | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "latchkey.pod" . | nindent 6 }}
      containers:
        {{- range $containers }}
        - name: {{ . }}
          {{- include "latchkey.container" $ | nindent 10 }}
          {{- if eq . "console" }}
          args: [console, "--listen=:2390", --read-only, "--allow-host={{ join "," $hosts }}"]
          ports:
            - {name: http, containerPort: 2390}
          # This path needs no quorum: the console stays reachable during an outage.
          readinessProbe:
            httpGet: {path: /icon.svg, port: http}
            timeoutSeconds: 5
          {{- else }}
          # The cluster may have no users, so changes need the permission to forward a port.
          args: [console, "--listen=127.0.0.1:2391"]
          {{- end }}
          {{- with $.Values.console.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: LATCHKEY_ENDPOINTS, value: {{ join "," $endpoints | quote }}}
          {{- if and $anonymous (eq . "console") }}
            - {name: LATCHKEY_CONSOLE_ALLOW_ANONYMOUS, value: "true"}
          {{- end }}
          {{- if $.Values.tls.existingSecret }}
            - {name: LATCHKEY_CACERT, value: /etc/latchkey/ca.crt}
          volumeMounts:
            - {name: tls, mountPath: /etc/latchkey, readOnly: true}
          {{- end }}
        {{- end }}
      {{- with .Values.tls.existingSecret }}
      volumes:
        - name: tls
          secret:
            secretName: {{ quote . }}
            items: [{key: ca.crt, path: ca.crt}] # not the members' key
      {{- end }}
{{- end }}
