package agent

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/manual"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// nginxConfig runs the directives of one server in one process, which writes only to its own directory.
const nginxConfig = `daemon off;
master_process off;
pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path temp;
  proxy_temp_path temp;
  fastcgi_temp_path temp;
  uwsgi_temp_path temp;
  scgi_temp_path temp;
  server {
    listen %s;
    %s
  }
}
`

// haproxyGlobals keeps HAProxy small.
const haproxyGlobals = "global\n  maxconn 100\n  nbthread 1\n"

var (
	nginxTarget   = regexp.MustCompile(`proxy_pass http://[\w.:]+`)
	haproxyBind   = regexp.MustCompile(`(?m)^\s*bind .*`)
	haproxyServer = regexp.MustCompile(`(?m)^(\s*server \S+) \S+`)
)

// proxyExample returns the manual's block of a language.
func proxyExample(t *testing.T, language string) string {
	blocks := manual.Read(t, "../../docs/agent.md").Find(t, "Put a proxy in front").Blocks(language)
	require.Len(t, blocks, 1, language)
	return blocks[0]
}

// proxySite starts agents with a token, and proxies in front of them. With TLS, both serve it.
type proxySite struct {
	*site
	tls  bool
	ca   *certtest.Authority
	pair certtest.Pair
}

func newProxySite(s *site, tls bool) *proxySite {
	ca := certtest.New(s.t)
	return &proxySite{site: s, tls: tls, ca: ca, pair: ca.Issue("server")}
}

func (s *proxySite) startAgent() *harness.Agent {
	flags := []string{longTTL, "--token-file=" + tempFile(s.t, "secret")}
	if s.tls {
		flags = append(flags, tlsFlags(s.pair)...)
	}
	return s.agent(flags...)
}

// eachLanguage gives the callers the token and the CA.
func (s *proxySite) eachLanguage(f func(p *programs)) {
	eachLanguage(s.site, func(p *programs) {
		p.env = []string{"LATCHKEY_AGENT_TOKEN=secret", caVariable + s.ca.File()}
		f(p)
	})
}

func (s *proxySite) reserveAddress() string {
	addrs, err := harness.ReservePorts(1)
	require.NoError(s.t, err)
	return addrs[0]
}

// runProxy returns the proxy's URL, once it listens.
func (s *proxySite) runProxy(address, program string, args ...string) string {
	cmd := exec.CommandContext(s.ctx, program, args...)
	cmd.Env = []string{} // nginx would read NGINX as a list of sockets
	cmd.Stderr = s.t.Output()
	require.NoError(s.t, harness.StartChild(cmd, syscall.SIGKILL))
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	for {
		conn, err := new(net.Dialer).DialContext(s.ctx, "tcp", address)
		if err == nil {
			require.NoError(s.t, conn.Close())
			break
		}
		require.True(s.t, pause(s.ctx, 50*time.Millisecond), "the proxy does not listen: %v", err)
	}
	if s.tls {
		return "https://" + address
	}
	return "http://" + address
}

// startNginx runs $NGINX, or the one in PATH, with a location whose proxy_pass it points at the agent.
func (s *proxySite) startNginx(location string, a *harness.Agent) string {
	program := testrun.Program(s.t, cmp.Or(os.Getenv("NGINX"), "nginx"))
	address := s.reserveAddress()
	listen := address
	if s.tls {
		listen += fmt.Sprintf(" ssl; ssl_certificate %s; ssl_certificate_key %s", s.pair.Cert, s.pair.Key)
	}
	require.Regexp(s.t, nginxTarget, location)
	location = nginxTarget.ReplaceAllString(location, "proxy_pass "+a.URL)
	config := tempFile(s.t, fmt.Sprintf(nginxConfig, listen, location))
	return s.runProxy(address, program, "-e", "stderr", "-p", s.t.TempDir(), "-c", config)
}

// startHAProxy runs $HAPROXY, or the one in PATH, as the manual says. The agents take the places of the manual's servers in turn.
func (s *proxySite) startHAProxy(agents ...*harness.Agent) string {
	program := testrun.Program(s.t, cmp.Or(os.Getenv("HAPROXY"), "haproxy"))
	address := s.reserveAddress()
	bind := "  bind " + address
	var serverOptions string
	if s.tls {
		bind += " ssl crt " + s.joinPair()
		serverOptions = " ssl verify required ca-file " + s.ca.File()
	}
	config := proxyExample(s.t, "haproxy")
	require.Regexp(s.t, haproxyBind, config)
	config = haproxyBind.ReplaceAllString(config, bind)
	servers := 0
	config = haproxyServer.ReplaceAllStringFunc(config, func(line string) string {
		target, err := url.Parse(agents[servers%len(agents)].URL)
		require.NoError(s.t, err)
		servers++
		return haproxyServer.ReplaceAllString(line, "$1 "+target.Host+serverOptions)
	})
	require.GreaterOrEqual(s.t, servers, len(agents))
	return s.runProxy(address, program, "-db", "-f", tempFile(s.t, haproxyGlobals+config))
}

// joinPair returns a file with the certificate and its key.
func (s *proxySite) joinPair() string {
	cert, err := os.ReadFile(s.pair.Cert)
	require.NoError(s.t, err)
	key, err := os.ReadFile(s.pair.Key)
	require.NoError(s.t, err)
	return tempFile(s.t, string(cert)+string(key))
}

func TestClientsWorkBehindTheManualsProxies(t *testing.T) {
	t.Parallel()
	proxies := map[string]func(*proxySite, *harness.Agent) string{
		"nginx":   func(s *proxySite, a *harness.Agent) string { return s.startNginx(proxyExample(s.t, "nginx"), a) },
		"haproxy": func(s *proxySite, a *harness.Agent) string { return s.startHAProxy(a) },
	}
	var running sync.WaitGroup
	defer running.Wait()
	for proxy, start := range proxies {
		running.Go(func() {
			for _, tls := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s,tls=%t", proxy, tls), func(t *testing.T) {
					s := newProxySite(newSite(t, harness.Config{Kind: harness.Latchkey}), tls)
					url := start(s, s.startAgent())
					s.eachLanguage(func(p *programs) { p.useStream(url) })
				})
			}
		})
	}
}

// useStream holds a lock for longer than one promise, and meanwhile sends and receives values of all sizes.
func (p *programs) useStream(url string) {
	holder := p.withSuffix("holder").startStreams(url, "receiving").expect("held")
	began := time.Now()
	p.start(url, "values").succeed()
	pause(p.ctx, beyondPromise-time.Since(began))
	holder.terminate()
}

func TestProxyThatDropsTheUpgradeIsReportedWithTheLinesToAdd(t *testing.T) {
	s := newProxySite(newParallelSite(t, 1), false)
	url := s.startNginx("location / { proxy_pass http://agent; }", s.startAgent())
	lines := []string{"proxy_http_version 1.1;", "proxy_set_header Upgrade $http_upgrade;", `proxy_set_header Connection "upgrade";`}
	for _, line := range lines {
		require.Contains(t, proxyExample(t, "nginx"), line)
	}
	s.eachLanguage(func(p *programs) { p.expectRefusals(url, lines...) })
}

// With a path in proxy_pass, nginx decodes the path of a request, cleans it, and encodes it again.
//
// Guarantee of agent: Names behind a proxy.
func TestOddNamesPassANormalizingProxyUnchanged(t *testing.T) {
	s := newProxySite(newParallelSite(t, 1), false)
	c := s.lastingClient()
	location := regexp.MustCompile(`location \S+`).ReplaceAllString(proxyExample(t, "nginx"), "location /agent/")
	url := s.startNginx(nginxTarget.ReplaceAllString(location, "$0/"), s.startAgent()) + "/agent"
	s.eachLanguage(func(p *programs) {
		holder := p.startStreams(url, "odd_names").expect("held")
		for _, odd := range []string{"/{}", "{}/", "{}//", "{}/./b", "{}/../b", "../../{}", "{}/%2F?#+;'\u00e4\U0001f511 "} {
			name := strings.ReplaceAll(odd, "{}", p.name)
			info, err := lock.Inspect(s.ctx, c, name)
			require.NoError(p.t, err)
			require.Len(p.t, info.Holders, 1, name)
		}
		holder.terminate()
	})
}

// Guarantee of agent: Draining.
func TestWorkerMovesToAnotherAgentWhileTheFirstDrains(t *testing.T) {
	const moveTime = 15 * time.Second
	s := newProxySite(newParallelSite(t, 1), false)
	c := s.lastingClient()
	first := s.agent(longTTL, "--drain=10m")
	second := s.agent(longTTL)
	second.Kill() // so that all workers begin at the first
	url := s.startHAProxy(first, second)
	var workers []*caller
	for language := range languages {
		p := newPrograms(s.ctx, t, language)
		p.addJobs(p.openQueue(c), 1, 1)
		workers = append(workers, p.startStreams(url, "keeping"))
	}
	for _, worker := range workers {
		worker.awaitStarts(1)
	}

	require.NoError(t, second.Start(s.ctx))
	require.NoError(t, first.Signal(syscall.SIGTERM))
	began := time.Now()
	for post(s.ctx, first, "take/empty?wait=1ms", "", "") != http.StatusServiceUnavailable {
		require.True(t, pause(s.ctx, 20*time.Millisecond), "the agent does not drain")
	}
	for _, worker := range workers {
		worker.addJobs(worker.openQueue(c), 1, 1)
	}
	for _, worker := range workers {
		worker.awaitStarts(2)
	}
	t.Logf("moved after %.1f s", time.Since(began).Seconds())
	require.Less(t, time.Since(began), moveTime)

	for _, worker := range workers {
		worker.terminate()
		require.Len(t, worker.read("started"), 2)
		require.Zero(t, s.countJobs(c, worker.name), "the first job is completed through the draining agent")
	}
	require.NoError(t, first.Wait())
}
