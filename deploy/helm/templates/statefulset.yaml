{{- include "latchkey.check" . }}
{{- $name := include "latchkey.name" . }}
{{- $labelArgs := dict "root" . "app" $name "component" "member" }}
{{- $podLabelArgs := dict "root" . "app" $name "component" "member" "extra" .Values.podLabels }}
{{- $scheme := include "latchkey.scheme" . }}
{{- $domain := include "latchkey.domain" . }}
{{- $quota := include "latchkey.bytes" .Values.quota }}
{{- $responseMemory := include "latchkey.bytes" .Values.responseMemory }}
{{- $founders := list }}
{{- range until (int .Values.members) }}
  {{- $pod := printf "%s-%d" $name . }}
  {{- $founders = append $founders (printf "%s=%s://%s.%s:2380" $pod $scheme $pod $domain) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" $labelArgs | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.members }}
  podManagementPolicy: Parallel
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
      terminationGracePeriodSeconds: 30
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: {{ $name }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: {{ $name }}}
          {{- end }}
      containers:
        - name: latchkey
          {{- include "latchkey.container" . | nindent 10 }}
          args: [server]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: ETCD_NAME, value: $(POD_NAME)}
            - {name: ETCD_DATA_DIR, value: /var/lib/latchkey/data}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "{{ $scheme }}://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "{{ $scheme }}://0.0.0.0:2380"}
            # With TLS this URL stays http, which the probes use.
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "{{ $scheme }}://$(POD_NAME).{{ $domain }}:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "{{ $scheme }}://$(POD_NAME).{{ $domain }}:2380"}
            - name: ETCD_INITIAL_CLUSTER
              value: >-
                {{ join "," $founders }}
            - {name: ETCD_INITIAL_CLUSTER_STATE, value: new}
            - {name: ETCD_LOG_FORMAT, value: json}
            {{- /* The server's defaults are left out. */}}
            {{- if ne $quota (include "latchkey.bytes" "2Gi") }}
            - {name: ETCD_QUOTA_BACKEND_BYTES, value: {{ quote $quota }}}
            {{- end }}
            {{- if ne $responseMemory (include "latchkey.bytes" "1Gi") }}
            - {name: ETCD_RESPONSE_MEMORY_BYTES, value: {{ quote $responseMemory }}}
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - {name: ETCD_CERT_FILE, value: /etc/latchkey/tls.crt}
            - {name: ETCD_KEY_FILE, value: /etc/latchkey/tls.key}
            - {name: ETCD_PEER_CERT_FILE, value: /etc/latchkey/tls.crt}
            - {name: ETCD_PEER_KEY_FILE, value: /etc/latchkey/tls.key}
            - {name: ETCD_PEER_TRUSTED_CA_FILE, value: /etc/latchkey/ca.crt}
            # For commands in the pod.
            - {name: LATCHKEY_CACERT, value: /etc/latchkey/ca.crt}
            {{- end }}
            {{- if .Values.backups.existingClaim }}
            - {name: LATCHKEY_BACKUP_DIR, value: /var/backups/latchkey}
            - {name: LATCHKEY_BACKUP_INTERVAL, value: {{ .Values.backups.interval }}}
            - {name: LATCHKEY_BACKUP_KEEP, value: {{ int64 .Values.backups.keep | quote }}}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # A member that loads its data or waits for the others is alive, and not ready.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          # 1.5 times ETCD_QUOTA_BACKEND_BYTES, 3 times ETCD_RESPONSE_MEMORY_BYTES, and 128 MiB. Lower them together.
          resources: {{- include "latchkey.resources" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/latchkey}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/latchkey, readOnly: true}
            {{- end }}
            {{- if .Values.backups.existingClaim }}
            - {name: backups, mountPath: /var/backups/latchkey}
            {{- end }}
      {{- if or .Values.tls.existingSecret .Values.backups.existingClaim }}
      volumes:
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with .Values.backups.existingClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ toJson .Values.storage.size }}}
