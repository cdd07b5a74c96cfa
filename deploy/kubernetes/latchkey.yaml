# Three members, each with a volume of its own:
#
#   kubectl apply -f deploy/kubernetes/latchkey.yaml
#
# Clients in the cluster connect to latchkey:2379. Put your registry before the image's name, and check the size of the
# volumes. The number of replicas is the number of members in ETCD_INITIAL_CLUSTER. docs/containers.md says how to use TLS,
# back up, upgrade, replace a member, grow, shrink and restore.
#
# The NetworkPolicy admits only pods of the same namespace, if the network plugin enforces policies.
#
# Apply a change only while all members are healthy: a rollout restarts a pod even if another is down, and does not consult
# the PodDisruptionBudget.
#
# tests/chart renders this file from deploy/helm with the default values.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: latchkey
  labels:
    app: latchkey
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: latchkey
    app.kubernetes.io/name: latchkey
    app.kubernetes.io/version: 0.9.0
spec:
  podSelector:
    matchLabels: {app: latchkey}
  policyTypes: [Ingress]
  ingress:
    # The peer port admits only the members.
    - ports:
        - {protocol: TCP, port: 2380}
      from:
        - podSelector:
            matchLabels: {app: latchkey}
    # The ports for clients and metrics admit the pods of this namespace, and of those that are listed.
    - ports:
        - {protocol: TCP, port: 2379}
        - {protocol: TCP, port: 2381}
      from:
        - podSelector: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: latchkey
  labels:
    app: latchkey
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: latchkey
    app.kubernetes.io/name: latchkey
    app.kubernetes.io/version: 0.9.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: latchkey}
---
apiVersion: v1
kind: Service
metadata:
  name: latchkey-peers
  labels:
    app: latchkey
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: latchkey
    app.kubernetes.io/name: latchkey
    app.kubernetes.io/version: 0.9.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members have to find each other before any of them is ready
  selector: {app: latchkey}
  ports:
    - {name: peer, port: 2380}
    - {name: client, port: 2379}
    - {name: metrics, port: 2381}
---
apiVersion: v1
kind: Service
metadata:
  name: latchkey
  labels:
    app: latchkey
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: latchkey
    app.kubernetes.io/name: latchkey
    app.kubernetes.io/version: 0.9.0
spec:
  selector: {app: latchkey}
  ports:
    - {name: client, port: 2379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: latchkey
  labels:
    app: latchkey
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: latchkey
    app.kubernetes.io/name: latchkey
    app.kubernetes.io/version: 0.9.0
spec:
  serviceName: latchkey-peers
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: latchkey}
  template:
    metadata:
      labels:
        app: latchkey
        app.kubernetes.io/component: member
        app.kubernetes.io/instance: latchkey
        app.kubernetes.io/name: latchkey
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: latchkey}
      containers:
        - name: latchkey
          image: latchkey:0.9.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args: [server]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: ETCD_NAME, value: $(POD_NAME)}
            - {name: ETCD_DATA_DIR, value: /var/lib/latchkey/data}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            # With TLS this URL stays http, which the probes use.
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://$(POD_NAME).latchkey-peers.$(POD_NAMESPACE).svc:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "http://$(POD_NAME).latchkey-peers.$(POD_NAMESPACE).svc:2380"}
            - name: ETCD_INITIAL_CLUSTER
              value: >-
                latchkey-0=http://latchkey-0.latchkey-peers.$(POD_NAMESPACE).svc:2380,latchkey-1=http://latchkey-1.latchkey-peers.$(POD_NAMESPACE).svc:2380,latchkey-2=http://latchkey-2.latchkey-peers.$(POD_NAMESPACE).svc:2380
            - {name: ETCD_INITIAL_CLUSTER_STATE, value: new}
            - {name: ETCD_LOG_FORMAT, value: json}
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
          resources:
            limits:
              memory: 7Gi
            requests:
              cpu: 250m
              memory: 6272Mi
          volumeMounts:
            - {name: data, mountPath: /var/lib/latchkey}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: "8Gi"}
