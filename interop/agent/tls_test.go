package agent

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// The beginnings of the entries of a caller's environment that name a CA file.
const (
	caVariable = "LATCHKEY_AGENT_CACERT="
	caOption   = "CACERT_OPTION="
	caSystem   = "SSL_CERT_FILE="
)

// caBytes begins an entry whose value the caller passes to the option as bytes.
const caBytes = "CACERT_BYTES="

func tlsFlags(pair certtest.Pair) []string {
	return []string{"--listen-cert=" + pair.Cert, "--listen-key=" + pair.Key}
}

func (s *site) tlsAgent(pair certtest.Pair, flags ...string) *harness.Agent {
	return s.agent(slices.Concat([]string{longTTL}, tlsFlags(pair), flags)...)
}

// startTLS starts a scenario of tls.py or tls.mjs.
func (p *programs) startTLS(url, scenario string, env ...string) *caller {
	script := "python/tests/tls.py"
	if p.language == "node" {
		script = "node/tests/tls.mjs"
	}
	own := *p
	own.env = slices.Concat(p.env, env, []string{"CLIENT=" + p.language})
	return own.startScript(url, p.inClients(script), scenario)
}

// withSuffix returns programs with other locks, queues and files.
func (p *programs) withSuffix(suffix string) *programs {
	other := *p
	other.name += "-" + suffix
	return &other
}

func tempFile(t testing.TB, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestScenariosOverTLS(t *testing.T) {
	s := newParallelSite(t, 1)
	ca := certtest.New(t)
	a := s.tlsAgent(ca.Issue("agent"), "--token-file="+tempFile(t, "secret"))
	eachLanguage(s, func(p *programs) {
		p.env = []string{"LATCHKEY_AGENT_TOKEN=secret", caVariable + ca.File()}
		// These wait for the agent's timeouts while the others run.
		busy := p.withSuffix("busy").start(a.URL, "busy")
		blocked := p.withSuffix("blocked").start(a.URL, "blocked").expect("held")
		next := blocked.start(a.URL, "lock")

		scenarios := []string{"values", "failures", "raising"}
		if p.language != "node" {
			scenarios = append(scenarios, "forking", "processes")
		}
		for _, scenario := range scenarios {
			p.start(a.URL, scenario).succeed()
		}

		busy.succeed()
		next.expect("held")
		require.NoError(p.t, blocked.in.Close())
		blocked.succeed()
		blocked.expectFenced(2, 1) // the write that it makes on purpose
	})
}

func TestPythonReadsWhatArrivedBeforeATLSTimeout(t *testing.T) {
	s := newParallelSite(t, 1)
	ca := certtest.New(t)
	a := s.tlsAgent(ca.Issue("agent"))
	newPrograms(s.ctx, t, "python").startTLS(a.URL, "false_timeouts", caVariable+ca.File()).succeed()
}

// trustCase is a client's configuration, and a pattern for each line of the scenario "outcomes".
type trustCase struct {
	name, url string
	env       []string
	want      string
}

func trustCases(s *site) []trustCase {
	authority := certtest.New(s.t)
	plain := s.agent(longTTL).URL
	valid := s.tlsAgent(authority.Issue("valid")).URL
	misnamed := s.tlsAgent(authority.Issue("misnamed", "other.test")).URL
	authority.Lifetime = -time.Minute
	expired := s.tlsAgent(authority.Issue("expired")).URL

	ca := authority.File()
	other := certtest.New(s.t).File()
	text, err := os.ReadFile(ca)
	require.NoError(s.t, err)
	windows := tempFile(s.t, "\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n"))
	joined := tempFile(s.t, strings.Repeat(strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", "\r"), 2))
	mixed := tempFile(s.t, string(text)+strings.Join(strings.Split(string(text), ""), "\x00"))

	const ok = "^ok$"
	const untrusted = "^Refused: .*certificate.*LATCHKEY_AGENT_CACERT"
	return []trustCase{
		{"variable, with BOM and CRLF", valid, []string{caVariable + windows}, ok},
		{"files with CR, joined without a line break", valid, []string{caVariable + joined}, ok},
		{"option overrides variable", valid, []string{caOption + ca, caVariable + other}, ok},
		{"system's roots", valid, []string{caSystem + ca}, ok},
		{"host name", strings.Replace(valid, "127.0.0.1", "localhost", 1), []string{caVariable + ca}, ok},
		{"variable without TLS", plain, []string{caVariable + "missing.pem"}, ok},

		{"unknown CA", valid, nil, untrusted},
		{"file replaces system's roots", valid, []string{caSystem + ca, caVariable + other}, untrusted},
		{"wrong host", misnamed, []string{caVariable + ca}, `^Refused: .*certificate.*match.*127\.0\.0\.1`},
		{"expired", expired, []string{caVariable + ca}, "^Refused: .*certificate has expired"},
		{"https to a plain agent", strings.Replace(plain, "http:", "https:", 1), []string{caVariable + ca}, "^Refused: .*--listen-cert"},
		{"http to a TLS agent", strings.Replace(valid, "https:", "http:", 1), nil, "^Refused: .*https://"},

		{"missing file", valid, []string{caVariable + "missing.pem"}, "^constructor: .*LATCHKEY_AGENT_CACERT.*missing.pem"},
		{"file without a certificate", valid, []string{caOption + tempFile(s.t, "text")}, "^constructor: .*cacert"},
		{"file with appended UTF-16", valid, []string{caOption + mixed}, "^constructor: .*cacert.*save it as UTF-8"},
		{"option without TLS", plain, []string{caOption + ca}, "^constructor: .*https://"},
	}
}

func TestClientsVerifyTheAgentsCertificate(t *testing.T) {
	s := newParallelSite(t, 1)
	cases := trustCases(s)
	eachLanguage(s, func(p *programs) {
		for _, c := range cases {
			p.expectOutcomes(c)
		}
	})
}

func (p *programs) expectOutcomes(c trustCase) {
	client := p.startTLS(c.url, "outcomes", c.env...)
	outcomes := 0
	for client.lines.Scan() {
		assert.Regexp(p.t, c.want, client.lines.Text(), c.name)
		outcomes++
	}
	require.Positive(p.t, outcomes, c.name)
	client.succeed()
}

// Node's own option ca takes content, and Python's cafile takes a path.
func TestClientsAcceptOrBrieflyRefusePEMContent(t *testing.T) {
	s := newParallelSite(t, 1)
	ca := certtest.New(t)
	url := s.tlsAgent(ca.Issue("agent")).URL
	pem, err := os.ReadFile(ca.File())
	require.NoError(t, err)
	other, err := os.ReadFile(certtest.New(t).File())
	require.NoError(t, err)

	const refused = "^constructor: .{0,40} must be the path of a PEM file.{0,40} not its content$"
	eachOf(s, []string{"python", "node"}, func(p *programs) {
		right, wrong, invalid := refused, refused, refused
		if p.language == "node" {
			right, wrong, invalid = "^ok$", "^Refused: .*not trusted", "^constructor: cacert: .{0,60} no certificate found$"
		}
		for _, c := range []trustCase{
			{"text", url, []string{caOption + string(pem)}, right},
			{"bytes", url, []string{caBytes + string(pem)}, right},
			{"another CA", url, []string{caBytes + string(other), caSystem + ca.File()}, wrong},
			{"no certificate", url, []string{caBytes + "text"}, invalid},
			{"variable", url, []string{caVariable + string(pem)}, refused},
		} {
			p.expectOutcomes(c)
		}
	})
}

func TestIdleWorkerStopsOverTLS(t *testing.T) {
	s := newParallelSite(t, 1)
	ca := certtest.New(t)
	a := s.tlsAgent(ca.Issue("agent"))
	plain := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		for _, job := range []string{"1", "2"} { // a wait that the first worker has left would cost the second job an attempt
			require.Equal(p.t, http.StatusCreated, post(s.ctx, plain, "enqueue/"+p.name, job, ""))
			p.startTLS(a.URL, "worker", caVariable+ca.File()).expect("job " + job + " attempt 1").terminate()
			require.Empty(p.t, p.read("errors"))
		}
	})
}

func replacePair(t testing.TB, served, renewed certtest.Pair) {
	require.NoError(t, os.Rename(renewed.Cert, served.Cert))
	require.NoError(t, os.Rename(renewed.Key, served.Key))
}

func TestHoldOutlastsARenewalByAnotherCA(t *testing.T) {
	s := newParallelSite(t, 1)
	eachLanguage(s, func(p *programs) {
		ca := certtest.New(p.t)
		served := ca.Issue("agent")
		a := s.tlsAgent(served)
		p.env = []string{caVariable + ca.File()}
		holder := p.start(a.URL, "lock").expect("held")

		next := certtest.New(p.t)
		replacePair(p.t, served, next.Issue("agent"))
		require.NoError(p.t, os.Rename(next.File(), ca.File()))
		p.withSuffix("new").start(a.URL, "lock").expect("held").kill()

		require.NoError(p.t, a.Signal(syscall.SIGTERM))
		holder.expect("released").succeed()
	})
}

func TestWorkerOutlivesAnExpiredCertificateAndItsCA(t *testing.T) {
	s := newParallelSite(t, 1)
	plain := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		ca := certtest.New(p.t)
		served := ca.Issue("agent")
		a := s.tlsAgent(served)
		require.Equal(p.t, http.StatusCreated, post(s.ctx, plain, "enqueue/"+p.name, "1", ""))
		worker := p.startTLS(a.URL, "worker", caVariable+ca.File()).expect("job 1 attempt 1")

		require.NoError(p.t, a.Signal(syscall.SIGTERM))
		require.NoError(p.t, a.Wait())
		ca.Lifetime = -time.Minute
		replacePair(p.t, served, ca.Issue("expired"))
		require.NoError(p.t, a.Start(s.ctx))
		p.await("the worker does not report the certificate", func() bool {
			return strings.Contains(strings.Join(slices.Concat(p.read("errors")...), " "), "certificate has expired")
		})

		next := certtest.New(p.t)
		replacePair(p.t, served, next.Issue("agent"))
		require.NoError(p.t, os.Rename(next.File(), ca.File()))
		require.Equal(p.t, http.StatusCreated, post(s.ctx, plain, "enqueue/"+p.name, "2", ""))
		worker.expect("job 2 attempt 1").terminate()
	})
}
