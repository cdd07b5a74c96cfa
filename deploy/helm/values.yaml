# The manual: https://github.com/latchkey-go/latchkey/blob/main/docs/containers.md#kubernetes
# Sizes are Kubernetes quantities, such as 512Mi, 1.5Gi, 2G or a number of bytes.
#
# The objects have the release's name, followed by -latchkey unless the name contains that word.
# The chart refuses unknown values. helm install and helm upgrade also read the StatefulSet and list the namespace's
# claims, to refuse unsafe changes of members, storage and tls, and any change during a recovery.
# The PodDisruptionBudget limits only evictions, not a rollout.

image:
  repository: latchkey
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: ""
# For example [{name: registry}].
imagePullSecrets: []

# 1, 3, 5 or 7. To change it later, follow "Grow" or "Shrink" in the manual.
# - The chart counts pods and claims, not voters. So run `member remove` before you delete a member's pod and claim.
# - After a loss of volumes, install with the previous number. A cluster that loses all of its volumes starts empty.
# - After an install with a higher number over kept volumes, the additional pods wait for step 3 of "Grow".
# - If a rollback or kubectl has removed members' pods, restore the number with kubectl scale: the volumes are kept.
# - With one member, each restart is an outage.
# In a rendered manifest, this number is replicas and the length of the list in ETCD_INITIAL_CLUSTER.
members: 3

# The most data that the store holds.
quota: 2Gi
# A member's memory for the calls in progress.
responseMemory: 1Gi

# A member needs 1.5 times the quota, 3 times responseMemory, and 128Mi. That is its default memory request, and the
# default limit is the request rounded up to whole Gi. A limit below the need is refused.
resources:
  requests:
    cpu: 250m

# Each member's volume, which an uninstall keeps. It needs 4 times the quota, and 256Mi more for a quota below 1Gi.
# To change it later, follow "Change the volumes" in the manual. Helm cannot roll that change back.
storage:
  size: 8Gi
  # The default is the cluster's default class.
  className: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt turns on TLS for clients and peers. Set it before the first start.
  # Members have all of its files in /etc/latchkey. Probes and metrics stay on plain HTTP, at port 2381.
  # A wildcard for the pods must also be listed with the cluster's domain, such as cluster.local, because a member
  # compares the wildcard with the reverse lookup of its peer's address.
  # Kept volumes do not show whether their members had TLS. After an install with the wrong setting, uninstall and
  # install again.
  existingSecret: ""

# Policies for incoming connections. They have no effect unless the cluster's network plugin enforces them.
# The peer port admits only the members. The ports for clients and metrics, and the console, admit the release's namespace.
networkPolicy:
  enabled: true
  # Further namespaces that are admitted, such as those of your clients, of Prometheus and of an Ingress controller.
  namespaces: []

backups:
  # A PersistentVolumeClaim turns on backups. The members share it, so more than one need ReadWriteMany.
  existingClaim: ""
  interval: 1h
  # How many backups each member keeps.
  keep: 24

# The consoles have no client certificate, so they do not work with members that require one.
console:
  # A read-only console, with a Service on port 2390.
  enabled: false
  # Also a console that allows changes, on port 2391 of the pod's loopback address, for kubectl port-forward.
  allowChanges: false
  # Whether the read-only console serves a cluster without users. If not, it exits until you enable authentication.
  # The default is networkPolicy.enabled.
  # allowAnonymous: false
  # Names that browsers use besides the Service's, such as that of your Ingress.
  hosts: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}

# The members are the Prometheus job NAMESPACE/NAME, such as default/latchkey, and the console is NAMESPACE/NAME-console.
# A release's alerts cover only its own jobs, so load the rules for your programs yourself.
# A recipe outside a Latchkey namespace gets the Kubernetes namespace in its label "namespace".
monitoring:
  # ServiceMonitors for the members and the console. They need the Prometheus Operator.
  enabled: false
  # Also a PrometheusRule with Latchkey's alerts.
  alerts: true
  # The labels by which your Prometheus selects these objects.
  labels: {}
  # The alerts need at most 60s.
  interval: 30s
  # If the cluster has authentication: a Secret with the username and password for scraping the console.
  consoleSecret: ""

# Further settings of the members, for example [{name: LATCHKEY_ELECTION_TIMEOUT, value: "500"}].
# Those that the chart manages are refused.
extraEnv: []

# With "preferred", members may share a node, whose failure can then cost the quorum.
antiAffinity: required
topologySpreadConstraints: []
priorityClassName: ""

# These apply to the members and the console.
nodeSelector: {}
tolerations: []
# An existing ServiceAccount, in place of the namespace's default. It needs no permissions, and its token is not mounted.
serviceAccountName: ""
podAnnotations: {}
# They take precedence over the chart's labels, except for "app", which is refused.
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
