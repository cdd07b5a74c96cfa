//go:build deployment

package kubernetes_test

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
)

const (
	tlsVariables = `
            - {name: ETCD_CERT_FILE, value: /etc/latchkey/member.crt}
            - {name: ETCD_KEY_FILE, value: /etc/latchkey/member.key}
            - {name: ETCD_PEER_CERT_FILE, value: /etc/latchkey/member.crt}
            - {name: ETCD_PEER_KEY_FILE, value: /etc/latchkey/member.key}
            - {name: ETCD_PEER_TRUSTED_CA_FILE, value: /etc/latchkey/ca.crt}
            - {name: LATCHKEY_CACERT, value: /etc/latchkey/ca.crt}`
	tlsMount = `
            - {name: tls, mountPath: /etc/latchkey, readOnly: true}`
	tlsVolume = `volumes: [{name: tls, secret: {secretName: latchkey-tls}}]
      `
)

var clientOrPeerURL = regexp.MustCompile(`http(://[^:]+:(2379|2380))`)

// useTLS founds a cluster with each kind of certificate that the manual describes, and replaces a member.
func (o *operator) useTLS(t *testing.T) {
	manifest := clientOrPeerURL.ReplaceAllString(o.manifest, "https$1")
	manifest = replace(t, manifest, "env:", "env:"+tlsVariables)
	manifest = replace(t, manifest, "volumeMounts:", "volumeMounts:"+tlsMount)
	manifest = replace(t, manifest, "containers:", tlsVolume+"containers:")

	const peers = ".latchkey-peers.default.svc"
	for _, pods := range [][]string{
		{"latchkey-0" + peers, "latchkey-1" + peers, "latchkey-2" + peers},
		{"*" + peers, "*" + peers + ".cluster.local"},
	} {
		o.createSecret(t, append(pods, "latchkey", "latchkey.default.svc", "127.0.0.1"))
		o.start(t, manifest)
		o.run(t, "kubectl exec latchkey-0 -- /latchkey put --endpoints=https://127.0.0.1:2379 --timeout=1m tls works")
		o.run(t, o.steps(t, "Replace a member", 2)...)
		o.check(t, 3)
		require.Equal(t, "works", o.query(t, "kubectl exec latchkey-2 -- /latchkey get tls --print-value-only --timeout=1m"))
		o.uninstall(t)
		o.run(t, "kubectl delete secret latchkey-tls")
	}
}

func (o *operator) createSecret(t *testing.T, hosts []string) {
	ca := certtest.New(t)
	member := ca.Issue("member", hosts...)
	for name, path := range map[string]string{"ca.crt": ca.File(), "member.crt": member.Cert, "member.key": member.Key} {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		o.cluster.control.Write(t, "tls/"+name, string(content))
	}
	o.run(t, "kubectl create secret generic latchkey-tls --from-file=tls")
}
