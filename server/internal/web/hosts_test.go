package web

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	chromeAgent     = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36"
	firefoxAgent    = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"
	powerShellAgent = "Mozilla/5.0 (Windows NT 10.0; Microsoft Windows 10.0.19045; en-US) PowerShell/7.4.0"
)

func TestHostCheck(t *testing.T) {
	type headers = map[string]string
	page := headers{"Origin": "http://page.example:2379"}
	list := []string{"Member.example:2379"}
	cors := []string{"https://app.example"}
	for _, c := range []struct {
		name            string
		hosts, origins  []string
		host            string
		headers         headers
		client, metrics bool // whether each port serves the request
	}{
		{name: "rebound page", host: "page.example:2379", headers: page},
		{name: "without a referrer", host: "page.example", headers: headers{"Origin": "null"}},
		{name: "GET of Chrome", host: "page.example", headers: headers{"User-Agent": chromeAgent}},
		{name: "GET of Firefox", host: "page.example", headers: headers{"User-Agent": firefoxAgent}},
		{name: "behind a proxy with TLS", host: "page.example", headers: headers{"Sec-Fetch-Site": "same-origin"}},
		{name: "begins like localhost", host: "localhost.page.example", headers: page},
		{name: "begins like an address", host: "127.0.0.1.page.example", headers: page},
		{name: "localhost", host: "LocalHost:2379", headers: page, client: true, metrics: true},
		{name: "IPv4", host: "192.0.2.1:2379", headers: page, client: true, metrics: true},
		{name: "IPv6", host: "[2001:db8::1]", headers: page, client: true, metrics: true},
		{name: "curl", host: "any.example", headers: headers{"User-Agent": "curl/8.5.0"}, client: true, metrics: true},
		{name: "Node", host: "any.example", headers: headers{"User-Agent": "node", "Sec-Fetch-Mode": "cors"}, client: true, metrics: true},
		{name: "PowerShell", host: "any.example", headers: headers{"User-Agent": powerShellAgent}, client: true, metrics: true},

		{name: "listed", hosts: list, host: "MEMBER.example.:80", headers: page, client: true, metrics: true},
		{name: "not listed", hosts: list, host: "page.example", headers: page},
		{name: "not listed, no browser", hosts: list, host: "any.example", metrics: true},
		{name: "address beside a list", hosts: list, host: "192.0.2.1", headers: page, client: true, metrics: true},
		{name: "switched off", hosts: []string{"*"}, host: "page.example", headers: page, client: true, metrics: true},

		{name: "listed origin", origins: cors, host: "any.example", headers: headers{"Origin": cors[0]}, client: true, metrics: true},
		{name: "its own GET", origins: cors, host: "app.example", headers: headers{"User-Agent": chromeAgent}, client: true, metrics: true},
		{name: "another origin", origins: cors, host: "page.example:2379", headers: page},
		{name: "all origins", origins: []string{"*"}, host: "any.example", headers: page, client: true, metrics: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			none := func(Emitter) {}
			site, monitoring, err := New(Config{
				Hosts: c.hosts, Origins: c.origins, Logger: slog.New(slog.DiscardHandler),
				Metrics: NewMetrics(Collectors{Public: none, Tenants: none, Unnamed: none}),
			})
			require.NoError(t, err)
			serves := func(h http.Handler) bool {
				r := httptest.NewRequest(http.MethodGet, "/unknown", nil)
				r.Host = c.host
				for name, value := range c.headers {
					r.Header.Set(name, value)
				}
				w := httptest.NewRecorder()
				h.ServeHTTP(w, r)
				require.Contains(t, []int{http.StatusNotFound, http.StatusMisdirectedRequest}, w.Code)
				return w.Code == http.StatusNotFound
			}
			require.Equal(t, c.client, serves(site), "the client port")
			require.Equal(t, c.metrics, serves(monitoring), "the metrics port")
		})
	}
}
