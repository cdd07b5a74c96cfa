package agent

import (
	"bufio"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// The queue, gate or topic of each program that this file tests. A README shows no output for these programs, because
// their output varies, or they need a command or a browser.
const (
	cronQueue     = "cleanups"
	progressQueue = "documents"
	historyQueue  = "videos"
	schemaGate    = "gates/schema"
	newsTopic     = "news"
)

var programNames = []string{cronQueue, progressQueue, historyQueue, schemaGate, newsTopic}

// readmeProgram returns the README's program that uses the name, with the caller's name in its place.
func (p *programs) readmeProgram(name string) string {
	return strings.ReplaceAll(p.readmeExample(strconv.Quote(name)), strconv.Quote(name), strconv.Quote(p.name))
}

func (p *programs) startReadmeProgram(a *harness.Agent, name string) *caller {
	return p.startScript(a.URL, p.writeExample(p.readmeProgram(name)), "")
}

// runLatchkey runs a command against the site's cluster.
func (p *programs) runLatchkey(s *site, args ...string) {
	program, err := harness.Build(p.ctx, harness.ToolLatchkey)
	require.NoError(p.t, err)
	output, err := exec.CommandContext(p.ctx, program, append(args, "--endpoints="+s.Endpoints()[0])...).CombinedOutput()
	require.NoError(p.t, err, "%s", output)
}

func TestReadmeCronEnqueuesAtItsTicks(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachReadme(s, func(p *programs) {
		c := p.startReadmeProgram(a, cronQueue)
		require.True(p.t, c.lines.Scan(), "the program has printed nothing")
		require.Regexp(p.t, `^cleaning uploads for \d{4}-\d\d-\d\dT`, c.lines.Text())
	})
}

func TestReadmeWatchShowsProgressAndTheEnd(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachReadme(s, func(p *programs) {
		c := p.startReadmeProgram(a, progressQueue)
		var printed strings.Builder
		for c.lines.Scan() && !strings.HasPrefix(c.lines.Text(), "done") {
			printed.WriteString(c.lines.Text() + "\n")
		}
		require.Regexp(p.t, `(?m)^running [123]$`, printed.String())
		require.Regexp(p.t, `^done`, c.lines.Text())
	})
}

func TestReadmeFindsOneTenantsEndedJobs(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachReadme(s, func(p *programs) {
		p.runLatchkey(s, "queue", "create", p.name)
		p.runLatchkey(s, "queue", "keep", p.name, "--age=48h", "--jobs=100000")
		endJob := func(value, tenant, verdict, query string) {
			require.Equal(p.t, http.StatusCreated, post(p.ctx, a, "enqueue/"+p.name+"?tenant="+tenant, strconv.Quote(value), ""))
			res, err := open(p.ctx, a, "take/"+p.name, "", "")
			require.NoError(p.t, err)
			defer res.Body.Close()
			receipt := readLine(bufio.NewReader(res.Body)).Receipt
			require.Equal(p.t, http.StatusNoContent, post(p.ctx, a, verdict+"/"+receipt+query, "", ""))
		}
		endJob("good.mp4", "acme", "complete", "")
		endJob("other.mp4", "globex", "complete", "")
		endJob("bad.mp4", "acme", "fail", "?dead=true")

		c := p.startReadmeProgram(a, historyQueue)
		c.expect("good.mp4 is done after 0 failed attempts")
		c.expect("bad.mp4 is dead after 1 failed attempts")
		c.succeed()
	})
}

func TestReadmeWaitsAtAClosedGate(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachReadme(s, func(p *programs) {
		p.runLatchkey(s, "barrier", "hold", p.name)
		c := p.startReadmeProgram(a, schemaGate).expect("waiting for the migration")
		p.runLatchkey(s, "barrier", "open", p.name)
		c.expect("starting").succeed()
	})
}

func TestReadmeServerResumesBrowsersAndReportsGaps(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachReadme(s, func(p *programs) {
		addrs, err := harness.ReservePorts(1)
		require.NoError(p.t, err)
		_, port, _ := strings.Cut(addrs[0], ":")
		p.startScript(a.URL, p.writeExample(strings.ReplaceAll(p.readmeProgram(newsTopic), "8080", port)), "")
		publish := func(value string) {
			require.Equal(p.t, http.StatusCreated, post(p.ctx, a, "publish/"+p.name+"?max-age=1h", value, ""))
		}
		b := &browser{programs: p, url: "http://" + addrs[0]}
		defer b.disconnect()

		b.connect()
		b.disconnect() // before its first message
		publish(`"first"`)
		b.connect()
		b.expectEvent("", `"first"`)

		b.disconnect()
		publish(`"second"`)
		b.connect()
		b.expectEvent("", `"second"`)

		b.disconnect()
		publish(`"missed"`)
		p.runLatchkey(s, "topic", "delete", p.name)
		b.connect()
		b.expectEvent("gap", "reload")

		b.disconnect()
		publish(`"third"`)
		b.connect()
		b.expectEvent("", `"third"`)
	})
}

// browser reads Server-Sent Events, and sends its last id when it connects again.
type browser struct {
	*programs
	url, lastID string
	response    *http.Response
	lines       *bufio.Scanner
}

// connect waits until the server listens and has sent its first id.
func (b *browser) connect() {
	req, err := http.NewRequestWithContext(b.ctx, http.MethodGet, b.url, nil)
	require.NoError(b.t, err)
	if b.lastID != "" {
		req.Header.Set("Last-Event-ID", b.lastID)
	}
	b.await("the server does not listen", func() bool {
		b.response, err = http.DefaultClient.Do(req) //nolint:bodyclose // disconnect closes it
		return err == nil
	})
	require.Equal(b.t, "text/event-stream", b.response.Header.Get("Content-Type"))
	b.lines = bufio.NewScanner(b.response.Body)
	b.expectEvent("", "")
}

func (b *browser) disconnect() {
	if b.response != nil {
		_ = b.response.Body.Close()
	}
}

// expectEvent reads one event, which must have an id.
func (b *browser) expectEvent(event, data string) {
	b.t.Helper()
	fields := make(map[string]string)
	for b.lines.Scan() && b.lines.Text() != "" {
		name, value, _ := strings.Cut(b.lines.Text(), ": ")
		fields[name] = value
	}
	require.NotEmpty(b.t, fields["id"])
	require.Equal(b.t, event, fields["event"])
	require.Equal(b.t, data, fields["data"])
	b.lastID = fields["id"]
}
