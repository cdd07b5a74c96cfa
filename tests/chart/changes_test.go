//go:build helm

package chart

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// namespace is what the chart finds with lookup.
type namespace struct {
	statefulSet string // JSON; empty if there is none
	claims      int    // of members
	pending     bool   // those claims have no volumes
}

// running returns a StatefulSet with one variable, and its claims.
func running(replicas, claims int, variable string) namespace {
	name, value, _ := strings.Cut(variable, "=")
	return namespace{claims: claims, statefulSet: fmt.Sprintf(`{
		"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "latchkey"},
		"spec": {
			"replicas": %d,
			"template": {"spec": {"containers": [{"env": [{"name": "POD_NAME"}, {"name": %q, "value": %q}]}]}},
			"volumeClaimTemplates": [%s]
		}}`, replicas, name, value, claim("data", "ReadWriteOnce"))}
}

func claim(name, mode string) string {
	return fmt.Sprintf(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": %q},
		"spec": {"accessModes": [%q], "resources": {"requests": {"storage": "8Gi"}}}}`, name, mode)
}

// serve starts as much of an API server as a dry run needs, and returns its URL.
func (n namespace) serve(t *testing.T) string {
	claims := []string{claim("data-latchkey-2-6", "ReadWriteOnce")} // of the release latchkey-2
	for i := range n.claims {
		text := claim(fmt.Sprint("data-latchkey-", i), "ReadWriteOnce")
		if n.pending {
			text = strings.Replace(text, `"spec"`, `"status": {"phase": "Pending"}, "spec"`, 1)
		}
		claims = append(claims, text)
	}
	const claimsPath = "/api/v1/namespaces/default/persistentvolumeclaims"
	responses := map[string]string{
		"/version": `{"major": "1", "minor": "36", "gitVersion": "v1.36.0"}`,
		"/api":     `{"versions": ["v1"]}`,
		"/apis": `{"groups": [
			{"name": "apps", "versions": [{"groupVersion": "apps/v1", "version": "v1"}]},
			{"name": "networking.k8s.io", "versions": [{"groupVersion": "networking.k8s.io/v1", "version": "v1"}]},
			{"name": "policy", "versions": [{"groupVersion": "policy/v1", "version": "v1"}]}]}`,
		"/api/v1":                    resourceList("v1", "Service", "PersistentVolumeClaim"),
		"/apis/apps/v1":              resourceList("apps/v1", "StatefulSet"),
		"/apis/policy/v1":            resourceList("policy/v1", "PodDisruptionBudget"),
		"/apis/networking.k8s.io/v1": resourceList("networking.k8s.io/v1", "NetworkPolicy"),

		"/apis/apps/v1/namespaces/default/statefulsets/latchkey": n.statefulSet,

		claimsPath:             `{"apiVersion": "v1", "kind": "PersistentVolumeClaimList", "items": [` + strings.Join(claims, ",") + `]}`,
		claimsPath + "/single": claim("single", "ReadWriteOnce"),
		claimsPath + "/shared": claim("shared", "ReadWriteMany"),
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := responses[r.URL.Path]
		if response == "" {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, response)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func resourceList(groupVersion string, kinds ...string) string {
	var resources []string
	for _, kind := range kinds {
		resources = append(resources, fmt.Sprintf(`{"name": "%ss", "kind": %q, "namespaced": true}`, strings.ToLower(kind), kind))
	}
	return fmt.Sprintf(`{"groupVersion": %q, "resources": [%s]}`, groupVersion, strings.Join(resources, ","))
}

func TestChanges(t *testing.T) {
	const (
		plain  = "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://member:2380"
		secure = "ETCD_INITIAL_ADVERTISE_PEER_URLS=https://member:2380"
	)
	survivor := running(1, 3, plain)
	survivor.statefulSet = strings.Replace(survivor.statefulSet, `"replicas"`, `"ordinals": {"start": 2}, "replicas"`, 1)
	for name, c := range map[string]struct {
		found   namespace
		values  string
		refusal string // empty if the change is accepted
	}{
		"first install":          {namespace{}, "members: 5", ""},
		"no change":              {running(3, 3, plain), "", ""},
		"1 to 3":                 {running(1, 1, plain), "", "#grow"},
		"3 to 5":                 {running(3, 3, plain), "members: 5", "#grow"},
		"5 to 3":                 {running(5, 5, plain), "", "members is 3, but latchkey has pods or volumes for 5"},
		"3 to 1":                 {running(3, 3, plain), "members: 1", "#shrink"},
		"scaled up first":        {running(5, 3, plain), "members: 5", ""},
		"scaled down only":       {running(3, 5, plain), "", "#shrink"},
		"half shrunk":            {running(4, 4, plain), "", "#shrink"},
		"reinstall":              {namespace{claims: 3}, "", ""},
		"reinstall, lost volume": {namespace{claims: 2}, "", ""},
		"reinstall fewer":        {namespace{claims: 3}, "members: 1", "#shrink"},
		"reinstall, one volume":  {namespace{claims: 1}, "", ""},
		"reinstall larger quota": {namespace{claims: 3}, "{quota: 4Gi, storage: {size: 16Gi}}", "data-latchkey-0 has 8Gi"},
		"TLS on":                 {running(3, 3, plain), "tls: {existingSecret: a}", "#use-tls"},
		"TLS off":                {running(3, 3, secure), "", "#use-tls"},
		"TLS kept":               {running(3, 3, secure), "tls: {existingSecret: a}", ""},
		"other size":             {running(3, 3, plain), "storage: {size: 9Gi}", "#change-the-volumes"},
		"other unit":             {running(3, 3, plain), "storage: {size: 8192Mi}", ""},
		"other class":            {running(3, 3, plain), "storage: {className: a}", "#change-the-volumes"},
		"during a restore":       {running(0, 0, "ETCD_DATA_DIR=/var/lib/latchkey/waiting"), "", "recovery"},
		"during a forced start":  {running(1, 1, "LATCHKEY_FORCE_NEW_CLUSTER=true"), "", "recovery"},
		"after a forced start":   {survivor, "", "recovery"},
		"pending claims":         {namespace{claims: 3, pending: true}, "", ""},
		"pending, other class":   {namespace{claims: 3, pending: true}, "storage: {className: a}", "delete the claim"},
		"bound, other class":     {namespace{claims: 3}, "storage: {className: a}", ""},
		"shared backups":         {namespace{}, "backups: {existingClaim: shared}", ""},
		"unshared backups":       {namespace{}, "backups: {existingClaim: single}", "need ReadWriteMany"},
		"backups of one member":  {namespace{}, "{members: 1, backups: {existingClaim: single}}", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := helm(t, c.values, "template", "latchkey", chartDir, "--namespace=default",
				"--dry-run=server", "--take-ownership", "--disable-openapi-validation", "--kube-apiserver="+c.found.serve(t))
			if c.refusal == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.refusal)
			}
		})
	}
}
