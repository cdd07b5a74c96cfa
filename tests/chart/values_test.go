//go:build helm

package chart

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const allowAnonymous = "env.LATCHKEY_CONSOLE_ALLOW_ANONYMOUS.value"

// effects has what each set of values must yield.
var effects = map[string]fields{
	`image: {repository: "registry.test:5000/a/b", tag: "1.10", pullPolicy: Always}`: {
		member + "image":           "registry.test:5000/a/b:1.10",
		member + "imagePullPolicy": "Always",
	},
	`{members: 1, tls: {existingSecret: "123"}, console: {enabled: true}}`: {
		members + "replicas":                                           "1",
		member + "env.ETCD_INITIAL_CLUSTER.value":                      "latchkey-0=https://latchkey-0.latchkey-peers.$(POD_NAMESPACE).svc:2380",
		member + "env.ETCD_LISTEN_CLIENT_URLS.value":                   "https://0.0.0.0:2379",
		member + "env.ETCD_LISTEN_PEER_URLS.value":                     "https://0.0.0.0:2380",
		member + "env.ETCD_LISTEN_METRICS_URLS.value":                  "http://0.0.0.0:2381",
		member + "env.ETCD_PEER_TRUSTED_CA_FILE.value":                 "/etc/latchkey/ca.crt",
		member + "volumeMounts.tls.mountPath":                          "/etc/latchkey",
		memberPod + "volumes.tls.secret":                               `{secretName: "123"}`,
		consolePod + "volumes.tls.secret.items":                        "[{key: ca.crt, path: ca.crt}]",
		consolePod + "containers.console.env.LATCHKEY_ENDPOINTS.value": "https://latchkey-0.latchkey-peers.$(POD_NAMESPACE).svc:2379",
	},
	`{quota: 8Gi, storage: {size: 32Gi, className: fast}}`: {
		member + "env.ETCD_QUOTA_BACKEND_BYTES.value":            `"8589934592"`,
		member + "resources":                                     "{requests: {cpu: 250m, memory: 15488Mi}, limits: {memory: 16Gi}}",
		members + "volumeClaimTemplates.0.spec.storageClassName": "fast",
		members + "volumeClaimTemplates.0.spec.resources":        "requests: {storage: 32Gi}",
	},
	`{quota: 64Mi, responseMemory: 64Mi, storage: {size: 512Mi}, resources: {limits: {memory: 416Mi}}}`: {
		member + "env.ETCD_RESPONSE_MEMORY_BYTES.value": `"67108864"`,
		member + "resources":                            "{requests: {cpu: 250m, memory: 416Mi}, limits: {memory: 416Mi}}",
	},
	`resources: {requests: {memory: 9.5Gi}, limits: {cpu: 2}}`: {member + "resources.limits": "{cpu: 2, memory: 10Gi}"},
	`resources: {requests: {memory: 1Gi}}`:                     {member + "resources": "{requests: {cpu: 250m, memory: 1Gi}, limits: {memory: 7Gi}}"},
	`resources: {limits: {memory: 8000000000}}`:                {member + "resources.limits.memory": "8000000000"},
	`storage: {size: 10000000000}`:                             {members + "volumeClaimTemplates.0.spec.resources": "requests: {storage: 10000000000}"},
	`quota: 1.5Gi`:                                             {member + "env.ETCD_QUOTA_BACKEND_BYTES.value": `"1610612736"`},
	`quota: 2G`:                                                {member + "env.ETCD_QUOTA_BACKEND_BYTES.value": `"2000000000"`},
	`quota: 1234567891`:                                        {member + "env.ETCD_QUOTA_BACKEND_BYTES.value": `"1234567891"`},
	`quota: "1e9"`:                                             {member + "env.ETCD_QUOTA_BACKEND_BYTES.value": `"1000000000"`},
	`backups: {existingClaim: shared, interval: 1h30m, keep: 1000000}`: {
		member + "env.LATCHKEY_BACKUP_DIR.value":            "/var/backups/latchkey",
		member + "env.LATCHKEY_BACKUP_INTERVAL.value":       "1h30m",
		member + "env.LATCHKEY_BACKUP_KEEP.value":           `"1000000"`,
		member + "volumeMounts.backups.mountPath":           "/var/backups/latchkey",
		memberPod + "volumes.backups.persistentVolumeClaim": "claimName: shared",
	},
	`console: {enabled: true, hosts: [ops.test], resources: {limits: {memory: 1Gi}}}`: {
		consolePod + "containers.console.args.2": "--read-only",
		consolePod + "containers.console.args.3": "--allow-host=latchkey-console,latchkey-console.$(POD_NAMESPACE)," +
			"latchkey-console.$(POD_NAMESPACE).svc,latchkey-console.$(POD_NAMESPACE).svc.cluster.local,ops.test",
		consolePod + "containers.console.resources.limits": "memory: 1Gi",
		consolePod + "containers.1":                        "null",
	},
	`console: {enabled: true, allowChanges: true}`: {
		consolePod + "containers.console.args.2": "--read-only",
		consolePod + "containers.changes.args":   `[console, "--listen=127.0.0.1:2391"]`,
	},
	`{console: {enabled: true}, monitoring: {enabled: true, labels: {a: b}, interval: 15s, consoleSecret: user}}`: {
		"PrometheusRule/latchkey.metadata.labels.a":                           "b",
		"ServiceMonitor/latchkey.metadata.labels.a":                           "b",
		"ServiceMonitor/latchkey.spec.endpoints.0.interval":                   "15s",
		"ServiceMonitor/latchkey-console.spec.endpoints.0.honorLabels":        "true",
		"ServiceMonitor/latchkey-console.spec.endpoints.0.basicAuth.password": "{name: user, key: password}",
	},
	`monitoring: {enabled: true}`:                {"PrometheusRule/latchkey.spec.groups.1": "null", "ServiceMonitor/latchkey-console": "null"},
	`monitoring: {enabled: true, alerts: false}`: {"PrometheusRule/latchkey": "null"},
	`extraEnv: [{name: ETCD_LOG_LEVEL, value: debug}, {name: A, valueFrom: {secretKeyRef: {name: b, key: c}}}]`: {
		member + "env.ETCD_LOG_LEVEL.value": "debug",
		member + "env.A.valueFrom":          "secretKeyRef: {name: b, key: c}",
	},
	`{antiAffinity: preferred, priorityClassName: high, topologySpreadConstraints: [{maxSkew: 1}]}`: {
		memberPod + "affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution":           "null",
		memberPod + "affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution.0.weight": "100",
		memberPod + "priorityClassName":         "high",
		memberPod + "topologySpreadConstraints": "[{maxSkew: 1}]",
	},
	`{serviceAccountName: "", console: {enabled: true}}`: {
		memberPod + "serviceAccountName":  "null",
		consolePod + "serviceAccountName": "null",
	},
	`console: {enabled: true}`:                        {consolePod + "containers.console." + allowAnonymous: `"true"`},
	`console: {enabled: true, allowAnonymous: false}`: {consolePod + "containers.console." + allowAnonymous: "null"},
	`{console: {enabled: true}, networkPolicy: {enabled: false, namespaces: [a]}}`: {
		"NetworkPolicy/latchkey":                            "null",
		"NetworkPolicy/latchkey-console":                    "null",
		consolePod + "containers.console." + allowAnonymous: "null",
	},
	`{console: {enabled: true, allowAnonymous: true}, networkPolicy: {enabled: false}}`: {
		consolePod + "containers.console." + allowAnonymous: `"true"`,
	},
	`networkPolicy: null`:          {"NetworkPolicy/latchkey.spec.ingress.1.from": "[{podSelector: {}}]", "NetworkPolicy/latchkey-console": "null"},
	`global: {of: a parent chart}`: {},
}

func TestValues(t *testing.T) {
	for values, want := range effects {
		t.Run(values, func(t *testing.T) {
			t.Parallel()
			render(t, "latchkey", values).expect(t, want)
		})
	}
}

func TestValuesOfAllPods(t *testing.T) {
	all := render(t, "latchkey", allFeatures+`
imagePullSecrets: [{name: registry}]
nodeSelector: {disk: ssd}
tolerations: [{operator: Exists}]
serviceAccountName: "123"
podAnnotations: {a: "true"}
podLabels: {team: shop}
podSecurityContext: {runAsUser: 1000680000, fsGroup: null}
`)
	for _, pod := range []string{members + "template.", "Deployment/latchkey-console.spec.template."} {
		all.expect(t, fields{
			pod + "metadata.annotations":              `a: "true"`,
			pod + "metadata.labels.team":              "shop",
			pod + "spec.imagePullSecrets":             "[{name: registry}]",
			pod + "spec.serviceAccountName":           `"123"`,
			pod + "spec.serviceAccount":               `"123"`,
			pod + "spec.automountServiceAccountToken": "false",
			pod + "spec.nodeSelector":                 "disk: ssd",
			pod + "spec.tolerations":                  "[{operator: Exists}]",
			pod + "spec.securityContext.runAsUser":    "1000680000",
			pod + "spec.securityContext.fsGroup":      "null",
		})
	}
}

func TestRefusedValues(t *testing.T) {
	for values, reason := range map[string]string{
		`replicas: 5`:                                "replicas",
		`tls: {enabled: true}`:                       "enabled",
		`resources: {limits: {memroy: 8Gi}}`:         "memroy",
		`members: 2`:                                 "members",
		`image: {tag: 1.10}`:                         "tag",
		`image: {repository: "latchkey:1"}`:          "repository",
		`quota: 2GiB`:                                "quota",
		`quota: -1`:                                  "quota",
		`quota: 2`:                                   "quota is 2 bytes",
		`responseMemory: 0Mi`:                        "responseMemory is 0 bytes",
		`quota: 4Gi`:                                 "storage.size is 8192Mi, but the quota of 4096Mi needs 16384Mi",
		`storage: {size: 8G}`:                        "storage.size is 7629Mi",
		`{quota: 64Mi, storage: {size: 511Mi}}`:      "needs 512Mi",
		`resources: {limits: {memory: 6271Mi}}`:      "is 6271Mi, but a member needs 6272Mi",
		`resources: {limits: {memory: 6.5G}}`:        "is 6198Mi",
		`backups: {interval: 1d}`:                    "interval",
		`backups: {keep: 0}`:                         "keep",
		`monitoring: {interval: 61s}`:                "interval",
		`networkPolicy: {enabled: "false"}`:          "enabled",
		`networkPolicy: {namespace: [a]}`:            "namespace",
		`networkPolicy: {namespaces: a}`:             "namespaces",
		`networkPolicy: {namespaces: ["*"]}`:         "namespaces",
		`networkPolicy: {namespaces: [""]}`:          "namespaces",
		`serviceAccountName: Shop`:                   "serviceAccountName",
		`podLabels: {app: other}`:                    "must not set app",
		`extraEnv: [{name: ETCD_CONFIG_FILE}]`:       "would ignore",
		`extraEnv: [{name: ETCD_FORCE_NEW_CLUSTER}]`: "second cluster",
	} {
		t.Run(values, func(t *testing.T) {
			t.Parallel()
			_, err := helm(t, values, "template", "latchkey", chartDir)
			require.ErrorContains(t, err, reason)
		})
	}
}

func TestRefusedNames(t *testing.T) {
	for _, name := range []string{"a.b", "1st", strings.Repeat("a", 44)} {
		_, err := helm(t, "", "template", name, chartDir)
		require.ErrorContains(t, err, "choose another release name")
	}
}

// Each variable of the chart is tried with the other prefix.
func TestExtraEnvOverridesNothing(t *testing.T) {
	all := render(t, "latchkey", allFeatures+"quota: 1Gi\nresponseMemory: 64Mi")
	variables := decode[[]struct{ Name string }](t, all.at(t, member+"env"))
	require.NotEmpty(t, variables)
	for _, variable := range variables {
		name := strings.NewReplacer("ETCD_", "LATCHKEY_", "LATCHKEY_", "ETCD_").Replace(variable.Name)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := helm(t, fmt.Sprintf("extraEnv: [{name: %s, value: a}]", name), "template", "latchkey", chartDir)
			require.ErrorContains(t, err, "extraEnv must not set "+name)
		})
	}
}

func TestReleasesAndConsolesSelectTheirOwnPods(t *testing.T) {
	first := render(t, "latchkey", allFeatures)
	second := render(t, "queues", allFeatures)
	for key := range second {
		require.NotContains(t, first, key)
		text := helmLabels.ReplaceAllString(second.at(t, key), "") // the chart's name and version look like a pod's name
		require.NotRegexp(t, `(app|instance): latchkey|[^-]latchkey-(peers|console|0)`, text)
	}
	second.expect(t, fields{
		"StatefulSet/queues-latchkey.spec.template.metadata.labels.app":        "queues-latchkey",
		"Service/queues-latchkey.spec.selector":                                "app: queues-latchkey",
		"Service/queues-latchkey-peers.spec.selector":                          "app: queues-latchkey",
		"PodDisruptionBudget/queues-latchkey.spec.selector.matchLabels":        "app: queues-latchkey",
		"Deployment/queues-latchkey-console.spec.template.metadata.labels.app": "queues-latchkey-console",
		"Service/queues-latchkey-console.spec.selector":                        "app: queues-latchkey-console",
	})
}
