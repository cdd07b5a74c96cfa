package agent

import (
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// normalizingProxy serves an agent below a prefix, and returns its URL. Like nginx with a path in proxy_pass, it decodes
// the path, cleans it, and encodes it again.
func (s *site) normalizingProxy(agentURL string) string {
	const prefix = "/agent"
	target, err := url.Parse(agentURL)
	require.NoError(s.t, err)
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.URL.Path = strings.TrimPrefix(path.Clean(r.In.URL.Path), prefix)
		r.Out.URL.RawPath = ""
	}})
	s.t.Cleanup(proxy.Close)
	return proxy.URL + prefix
}

// Guarantee of agent: Names behind a proxy.
func TestClientsFailIfAProxyChangesAName(t *testing.T) {
	s := newParallelSite(t, 1)
	proxy := s.normalizingProxy(s.agentWithToken("secret").URL)
	run := func(scenario string) {
		eachLanguage(s, func(p *programs) {
			p.env = []string{"LATCHKEY_AGENT_TOKEN=secret"}
			p.start(proxy, scenario).succeed()
		})
	}
	run("renamed")
	g, _ := threeLanguages(s)
	keys, err := g.client.Get(s.ctx, "", client.Prefix())
	require.NoError(t, err)
	require.Empty(t, keys.KVs)

	run("escaped")
	run("values")
}
