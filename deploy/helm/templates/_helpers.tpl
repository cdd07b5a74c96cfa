{{/* The name of the StatefulSet and of the clients' Service, and the members' label "app". */}}
{{- define "latchkey.name" -}}
{{ .Release.Name }}{{ if not (contains "latchkey" .Release.Name) }}-latchkey{{ end }}
{{- end }}

{{/*
The labels of a pod. The argument is a dict of root (the top context), app, component, and optionally extra, which are
the user's labels and take precedence. None names a version, so a new chart with the same pods restarts nothing.
Selectors use only "app": those of a StatefulSet and a Deployment cannot change.
*/}}
{{- define "latchkey.podLabels" }}
  {{- $labels := dict
    "app" .app
    "app.kubernetes.io/name" "latchkey"
    "app.kubernetes.io/instance" .root.Release.Name
    "app.kubernetes.io/component" .component }}
  {{- mergeOverwrite $labels (.extra | default dict) | toYaml }}
{{- end }}

{{/* The labels of any other object, for the same argument. */}}
{{- define "latchkey.labels" }}
  {{- $chart := .root.Chart }}
  {{- $tag := .root.Values.image.tag | default $chart.AppVersion | splitList "@" | first }}
  {{- $labels := dict
    "app.kubernetes.io/version" (include "latchkey.labelValue" $tag)
    "app.kubernetes.io/managed-by" .root.Release.Service
    "helm.sh/chart" (include "latchkey.labelValue" (print $chart.Name "-" $chart.Version)) }}
  {{- mergeOverwrite $labels (include "latchkey.podLabels" . | fromYaml) | toYaml }}
{{- end }}

{{/* A version as a label's value, which has no "+" or white space, at most 63 characters, and a letter or digit at each end. */}}
{{- define "latchkey.labelValue" }}
  {{- regexReplaceAll "[^-A-Za-z0-9_.]" . "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{- define "latchkey.manual" -}}
{{ .Chart.Home }}/blob/main/docs/containers.md
{{- end }}

{{- define "latchkey.scheme" -}}
{{ if .Values.tls.existingSecret }}https{{ else }}http{{ end }}
{{- end }}

{{/* Empty if the policies are off. Values that are reused from an older chart have no networkPolicy. */}}
{{- define "latchkey.hasNetworkPolicy" -}}
{{ if dig "enabled" true (.Values.networkPolicy | default dict) }}true{{ end }}
{{- end }}

{{/* The pods that may connect to every port but the peer port, as the "from" of a NetworkPolicy. */}}
{{- define "latchkey.admittedClients" -}}
- podSelector: {}
{{- with (.Values.networkPolicy | default dict).namespaces }}
- namespaceSelector:
    matchExpressions:
      - {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson . }}}
{{- end }}
{{- end }}

{{/* The domain of the members' pods. The kubelet fills in the namespace, so a rendered manifest works in any. */}}
{{- define "latchkey.domain" -}}
{{ include "latchkey.name" . }}-peers.$(POD_NAMESPACE).svc
{{- end }}

{{/* A quantity in bytes. Helm reads a plain number as a float, and prints a large one with an exponent. */}}
{{- define "latchkey.bytes" }}
  {{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
  {{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
  {{- toString . | trimSuffix $unit | mulf (get $factors $unit) | ceil | int64 }}
{{- end }}

{{/* A quantity in whole MiB, rounded down as the server does. */}}
{{- define "latchkey.mib" }}
  {{- div (include "latchkey.bytes" .) 1048576 }}
{{- end }}

{{/* The MiB of memory that a member needs, by the formula of docs/capacity.md. */}}
{{- define "latchkey.neededMemory" }}
  {{- $quota := include "latchkey.mib" .Values.quota }}
  {{- $responses := include "latchkey.mib" .Values.responseMemory }}
  {{- add (div (mul $quota 3) 2) (mul $responses 3) 128 }}
{{- end }}

{{/* The same for its volume. */}}
{{- define "latchkey.neededDisk" }}
  {{- $quota := include "latchkey.mib" .Values.quota | int64 }}
  {{- add (mul $quota 4) (lt $quota 1024 | ternary 256 0) }}
{{- end }}

{{/* A member's resources, with the defaults for memory. */}}
{{- define "latchkey.resources" }}
  {{- $needed := include "latchkey.neededMemory" . }}
  {{- $resources := merge (deepCopy .Values.resources) (dict "requests" (dict "memory" (print $needed "Mi"))) }}
  {{- $bytes := max (mul $needed 1048576) (include "latchkey.bytes" $resources.requests.memory) }}
  {{- $limit := divf $bytes 1073741824 | ceil | int64 }}
  {{- merge $resources (dict "limits" (dict "memory" (print $limit "Gi"))) | toYaml }}
{{- end }}

{{/* What the pods of the members and of the console have in common. */}}
{{- define "latchkey.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- /* Kubernetes keeps this deprecated alias equal to the name. Unless Helm removes both, the alias restores the name. */}}
serviceAccount: {{ quote . }}
{{- end }}
{{- with .Values.podSecurityContext }}
securityContext: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What their containers have in common. */}}
{{- define "latchkey.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
