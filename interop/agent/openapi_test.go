package agent

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/legacy"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const anyStatus = 0

// checker makes requests, and checks them and their responses against the document that the agent serves.
type checker struct {
	*site
	agent  *harness.Agent
	doc    *openapi3.T
	router routers.Router
	seen   map[string]bool // "operation status"
}

// exchange is a request with its open response.
type exchange struct {
	t     *testing.T
	input *openapi3filter.ResponseValidationInput
	lines *bufio.Reader // of a stream
	body  []byte        // of any other response
}

func newChecker(s *site) *checker {
	c := &checker{site: s, agent: s.agent("--drain=2s", "--ttl=1m"), seen: make(map[string]bool)}
	req, err := http.NewRequestWithContext(s.ctx, http.MethodGet, c.agent.URL+"/v1/openapi.json", nil)
	require.NoError(s.t, err)
	res, err := http.DefaultClient.Do(req)
	require.NoError(s.t, err)
	defer res.Body.Close()
	c.doc, err = openapi3.NewLoader().LoadFromIoReader(res.Body)
	require.NoError(s.t, err)
	c.router, err = legacy.NewRouter(c.doc) // which validates the document
	require.NoError(s.t, err)
	for _, stream := range []string{"application/x-ndjson", "text/event-stream"} { // their schemas are those of one line or event
		openapi3filter.RegisterBodyDecoder(stream, openapi3filter.JSONBodyDecoder)
	}
	return c
}

// do expects a status. The document must refuse the request exactly if that is 400. headers are names and values in turn.
func (c *checker) do(status int, request, body string, headers ...string) *exchange {
	c.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	if !strings.HasPrefix(path, "/") {
		path = "/v1/" + path
	}
	req, err := http.NewRequestWithContext(c.ctx, method, c.agent.URL+path, strings.NewReader(body))
	require.NoError(c.t, err)
	req.Header.Set("Content-Type", "application/octet-stream")
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	route, params, err := c.router.FindRoute(req)
	require.NoError(c.t, err, request)
	options := &openapi3filter.Options{IncludeResponseStatus: true, SkipSettingDefaults: true, AuthenticationFunc: openapi3filter.NoopAuthenticationFunc}
	input := &openapi3filter.RequestValidationInput{Request: req, PathParams: params, Route: route, Options: options}
	err = openapi3filter.ValidateRequest(c.ctx, input)
	require.Equal(c.t, status == http.StatusBadRequest, err != nil, "%s: %v", request, err)

	res, err := http.DefaultClient.Do(req)
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = res.Body.Close() })
	status = cmp.Or(status, res.StatusCode)
	require.Equal(c.t, status, res.StatusCode, request)
	c.seen[fmt.Sprint(route.Operation.OperationID, " ", status)] = true
	e := &exchange{t: c.t, input: &openapi3filter.ResponseValidationInput{RequestValidationInput: input, Status: status, Header: res.Header, Options: options}}
	if status == http.StatusSwitchingProtocols {
		return e
	}
	if kind := res.Header.Get("Content-Type"); kind != "application/x-ndjson" && kind != "text/event-stream" {
		e.body, err = io.ReadAll(res.Body)
		require.NoError(c.t, err)
		e.check(e.body)
		return e
	}
	e.lines = c.readAhead(res.Body)
	return e
}

// readAhead reads a stream into a pipe's buffer, because a caller that does not read loses its hold.
func (c *checker) readAhead(body io.ReadCloser) *bufio.Reader {
	r, w, err := os.Pipe()
	require.NoError(c.t, err)
	var copying sync.WaitGroup
	copying.Go(func() {
		defer w.Close()
		_, _ = io.Copy(w, body)
	})
	c.t.Cleanup(func() {
		_ = body.Close()
		_ = r.Close()
		copying.Wait()
	})
	return bufio.NewReader(r)
}

func (e *exchange) check(body []byte) {
	e.t.Helper()
	require.NoError(e.t, openapi3filter.ValidateResponse(e.t.Context(), e.input.SetBodyBytes(body)), "%s", body)
}

// until checks lines or events up to one that contains a text, and returns it.
func (e *exchange) until(text string) (l line) {
	e.t.Helper()
	for {
		next, err := e.lines.ReadBytes('\n')
		require.NoError(e.t, err, "no line has %s", text)
		next = bytes.TrimPrefix(bytes.TrimLeft(next, " "), []byte("data: "))
		if next[0] != '{' {
			continue
		}
		if e.check(next); bytes.Contains(next, []byte(text)) {
			require.NoError(e.t, json.Unmarshal(next, &l))
			return l
		}
	}
}

func TestOpenAPI(t *testing.T) {
	c := newChecker(newSite(t, harness.Config{Kind: harness.Latchkey, Flags: []string{"--quota-backend-bytes=8388608"}}))
	for _, path := range []string{"openapi.json", "/healthz", "/livez"} {
		c.do(200, "GET "+path, "")
	}
	for c.do(anyStatus, "GET /readyz", "").input.Status != 200 {
		require.True(t, pause(c.ctx, 100*time.Millisecond))
	}
	c.do(426, "GET stream", "")
	c.do(101, "GET stream", "", "Connection", "Upgrade", "Upgrade", "websocket", "Sec-WebSocket-Version", "13",
		"Sec-WebSocket-Key", base64.StdEncoding.EncodeToString(make([]byte, 16)), "Latchkey-Caller", "web-1/4711")
	for _, hold := range []string{"lock/l?", "campaign/e?", "take/q?", "consume/t?group=g&", "batch/s?id=b&", "enter/b?parties=1&"} {
		c.do(204, "POST "+hold+"clock=only", "")
	}
	released := c.do(200, "POST lock/l?release=explicit", "")
	c.do(204, "POST release/"+released.until("receipt").Receipt, "")
	released.until("released")
	c.do(403, "POST lock/l", "", "Sec-Fetch-Site", "cross-site")
	for _, request := range []string{"POST enqueue/q?delay=5", "POST enqueue/q?header=a", "POST consume/t", "POST fail/R?dead=maybe", "GET subscribe/t?from=x"} {
		c.do(400, request, "")
	}
	c.do(404, "POST publish/t", "")
	for _, kind := range [][2]string{{"POST enqueue/q?delay=1ms&priority=0&group=g&", "POST take/q?"}, {"POST publish/t?max-age=1h&key=k&", "POST consume/t?group=g&"}} {
		c.do(201, kind[0]+"header=a:b&header=c:d", "\xff", "Idempotency-Key", "7", "traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
		c.do(200, kind[0], "\xff", "Idempotency-Key", "7")
		c.do(413, kind[0], strings.Repeat("x", 1<<20))
		hold := c.do(200, kind[1], "")
		c.do(204, "POST fail/"+hold.until("data_base64").Receipt+"?dead=false", "no")
		hold.until("failed")
		hold = c.do(200, kind[1], "")
		receipt := hold.until(`"attempt":2`).Receipt
		c.do(204, "POST complete/"+receipt, "")
		c.do(409, "POST fail/"+receipt, "")
		hold.until("completed")
		c.do(204, kind[1]+"wait=100ms", "")
	}
	c.do(404, "POST complete/R", "")
	c.followAJob()
	c.manageTenants()
	c.addAndListJobs()
	c.chainAndSnooze()
	c.shareLocksAndRates()
	c.runBatches()
	c.meetAtBarriers()
	c.do(200, "GET subscribe/*?match=true&from=earliest", "").until(`"topic":"t"`)
	c.do(201, "POST enqueue/q?key=k", "text")
	c.do(409, "POST enqueue/q?key=k", "")
	c.do(429, "POST enqueue/q?max-length=1", "")
	leaders := c.do(200, "GET leader/e", "")
	leaders.until("vacant")
	holds := []*exchange{c.do(200, "POST take/q", ""), c.do(200, "POST lock/l", ""), c.do(200, "POST campaign/e", "me")}
	holds[0].until("text")
	leaders.until(`"me"`)
	c.do(409, "POST lock/l?wait=0", "")
	c.do(409, "POST campaign/e?wait=100ms", "")
	messages := c.do(200, "GET subscribe/t", "", "Last-Event-ID", "another-1.0")
	messages.until("cause")
	messages.until("data_base64")

	for large := strings.Repeat("x", 900<<10); post(c.ctx, c.agent, "enqueue/full", large, "") == 201; {
		pause(c.ctx, 100*time.Millisecond)
	}
	c.do(507, "POST enqueue/full", strings.Repeat("x", 900<<10))

	require.NoError(t, c.agent.Signal(syscall.SIGTERM))
	messages.until("unavailable")
	c.do(503, "POST lock/l", "")
	c.do(503, "GET /readyz", "")
	holds[1].until("stopping")
	for _, hold := range holds {
		hold.until("lost")
	}
	for path, item := range c.doc.Paths.Map() {
		for _, op := range item.Operations() {
			for status := range op.Responses.Map() {
				require.True(t, status >= "300" || c.seen[op.OperationID+" "+status], "%s has not responded with %s", path, status)
			}
		}
	}
}

// followAJob uses the routes for a job after its enqueue.
func (c *checker) followAJob() {
	const enqueue = "POST enqueue/followed?key=k&until=done&replace=true&attempts=2&keep-result=1h&group=g&header=a:b&at="
	var job line
	require.NoError(c.t, json.Unmarshal(c.do(201, enqueue+"2100-01-01T00:00:00Z", "1").body, &job))
	c.do(200, "GET get/followed?id="+job.ID, "")
	c.do(204, "GET wait/followed?wait=0&id="+job.ID, "")
	c.do(201, enqueue+"2000-01-01T00:00:00%2B02:00", "2")
	c.do(404, "GET get/followed?id="+job.ID, "")
	c.do(404, "GET wait/followed?id="+job.ID, "")
	job = c.do(200, "POST take/followed", "").until("receipt")
	watch := c.do(200, "GET watch/followed?id="+job.ID, "")
	c.do(204, "POST progress/"+job.Receipt, `{"pages":1}`)
	watch.until(`"progress"`)
	require.JSONEq(c.t, `{"progress":{"pages":1}}`, string(c.do(200, "GET last-progress/"+job.Receipt, "").body))
	c.do(200, "GET get/followed?key=k", "")
	c.do(204, "POST complete/"+job.Receipt+"?result=body&key=k&delay=1h", `{"pages":[7]}`)
	watch.until(`"result"`)
	c.do(200, "GET wait/followed?wait=1m&id="+job.ID, "")
	c.do(200, "GET get/followed?id="+job.ID, "")
	c.do(200, "POST cancel/followed?key=k", "")
	c.do(200, "POST cancel/followed?id="+job.ID, "")
	for _, request := range []string{
		"GET get/q?id=", "GET watch/q", "GET wait/q?id=", "POST cancel/q?key=", "POST enqueue/q?at=tomorrow", "POST enqueue/q?attempts=0",
		"POST enqueue/q?key=k&until=end", "POST complete/R?result=true",
	} {
		c.do(400, request, "")
	}
}

// manageTenants uses the routes for tenants, and reads a tenant's job.
func (c *checker) manageTenants() {
	c.do(404, "GET tenants/shared", "")
	c.do(204, "POST limit/shared?running=3&rate=0", "")
	c.do(204, "POST limit/shared?tenant=a&running=0&rate=0.5&burst=2", "")
	c.do(204, "POST pause/shared?tenant=a", "")
	c.do(201, "POST enqueue/shared?tenant=a&key=k", "")
	c.do(200, "GET tenants/shared", "")
	c.do(200, "GET get/shared?key=k", "")
	c.do(204, "POST limit/shared?tenant=a&reset=true", "")
	c.do(204, "POST resume/shared?tenant=a", "")
	c.do(204, "POST complete/"+c.do(200, "POST take/shared", "").until(`"tenant":"a"`).Receipt, "")
	for _, request := range []string{"POST enqueue/q?tenant=", "POST pause/q", "POST resume/q?tenant=", "POST limit/q?running=0&rate=-1"} {
		c.do(400, request, "")
	}
}

// addAndListJobs adds jobs in bulk and by a schedule, and lists them in pages.
func (c *checker) addAndListJobs() {
	const enqueue = "POST enqueue-many/listed?delay=1h&priority=0&tenant=a&attempts=2&keep-result=1h&timeout=1m&header=a:b"
	c.do(201, enqueue, "1\n2\n", "Idempotency-Key", "7")
	c.do(409, enqueue, "3\n", "Idempotency-Key", "7")
	const list = "GET items/listed?state=delayed&tenant=a&since=2000-01-01T00:00:00Z&until=2100-01-01T00:00:00Z&limit=1"
	var page struct{ Next string }
	require.NoError(c.t, json.Unmarshal(c.do(200, list, "").body, &page))
	c.do(200, list+"&after="+url.QueryEscape(page.Next), "")
	c.do(200, "GET items/missing?key=k&group=g&error=e", "")

	c.do(200, "POST cron/listed?entry=e&schedule=@yearly&catch-up=1h&skip-if-unfinished=true&timeout=1m", "1").until("running")
	c.do(204, "POST forget-cron/listed?entry=retired", "")
	c.do(200, "GET next-tick/@daily?since=2027-01-31T09:00:00Z", "")
	for _, request := range []string{
		"GET items/q?state=asleep", "GET items/q?tenant=", "GET items/q?limit=1001", "POST cron/q?entry=e", "POST forget-cron/q", "GET next-tick/@daily?since=now",
	} {
		c.do(400, request, "")
	}
}

// chainAndSnooze stages a job in another job's transaction, and snoozes the new job.
func (c *checker) chainAndSnooze() {
	c.do(201, "POST enqueue/chained?timeout=1h", "1")
	first := c.do(200, "POST take/chained?ttl=2m&timeout=1h", "").until("receipt").Receipt
	c.do(200, "GET last-progress/"+first, "")
	c.do(202, "POST enqueue/chained?job="+first, "2")
	c.do(204, "POST complete/"+first, "")
	second := c.do(200, "POST take/chained", "")
	c.do(204, "POST snooze/"+second.until(`"data":"2"`).Receipt+"?delay=1h", "")
	second.until("snoozed")
	c.do(400, "POST snooze/R", "")
}

// shareLocksAndRates takes read-write locks, a semaphore's permits and a rate's permits.
func (c *checker) shareLocksAndRates() {
	for _, kind := range [][2]string{{"rw?mode=read", "rw?mode=write"}, {"permits?limit=2&permits=2", "permits?limit=2"}} {
		receipt := c.do(200, "POST lock/"+kind[0]+"&ttl=2m", "").until("receipt").Receipt
		c.do(409, "POST lock/"+kind[1]+"&wait=0", "")
		c.do(204, "POST release/"+receipt, "")
	}
	const rate = "POST rate/r?key=k&rate=0.001&burst=2&n=2"
	c.do(204, rate, "")
	require.Contains(c.t, string(c.do(429, rate+"&wait=0", "").body), "snooze_ms")
	for _, request := range []string{"POST lock/l?mode=both", "POST lock/l?limit=0", "POST lock/l?ttl=5", "POST rate/r?rate=1", "POST rate/r?rate=0&burst=1"} {
		c.do(400, request, "")
	}
}

// runBatches runs a batch to its follow-up. Its first job adds a second, which fails for good.
func (c *checker) runBatches() {
	const create = "POST batch/set?id=b&allow-retry=true&keep=1h&seal-timeout=1h"
	c.do(404, "GET batch-status/set?id=b", "")
	batch := c.do(200, create, `"data"`)
	receipt := batch.until("receipt").Receipt
	c.do(204, "POST batch-add/batched?key=first&attempts=1&batch="+receipt, "1")
	c.do(200, "GET batch-status/set?id=b", "")
	c.do(204, "POST seal/"+receipt, "")
	batch.until("sealed")
	c.do(409, create, `"data"`)

	receipt = c.do(200, "POST take/batched", "").until("receipt").Receipt
	c.do(204, "POST batch-add/batched?key=second&set=set&batch="+receipt, "2")
	c.do(204, "POST complete/"+receipt, "")
	c.do(204, "POST fail/"+c.do(200, "POST take/batched", "").until("receipt").Receipt+"?dead=true", "bad row")
	c.do(204, "POST complete/"+c.do(200, "POST take/set?follow-up=true", "").until(`"error"`).Receipt, "")
	c.do(200, "GET batch-status/set?id=b&wait=1m", "")
	for _, request := range []string{"POST batch/set", "POST batch-add/q?batch=R", "GET batch-status/set"} {
		c.do(400, request, "")
	}
}

// meetAtBarriers passes a gate and a double barrier, and breaks another.
func (c *checker) meetAtBarriers() {
	c.do(204, "GET gate/open?wait=0", "")
	alone := c.do(200, "POST enter/alone?parties=1&member=a", "")
	c.do(204, "POST leave/"+alone.until("arrival").Receipt, "")
	alone.until("left")
	c.do(409, "POST enter/pair?parties=2&wait=100ms", "")
	c.do(400, "POST enter/pair", "")

	var other sync.WaitGroup
	other.Go(func() { // a party that goes without leaving
		if res, err := open(c.ctx, c.agent, "enter/pair?parties=2&release=close", "", ""); err == nil {
			_ = res.Body.Close()
		}
	})
	c.t.Cleanup(other.Wait)
	c.do(200, "POST enter/pair?parties=2", "").until(`"broken":true`)
}

// A write that a frozen member has received may still be applied. Its Idempotency-Key makes the repetition safe.
func TestUncertainOutcome(t *testing.T) {
	t.Parallel()
	c := newChecker(newSite(t, harness.Config{Kind: harness.Latchkey}))
	for _, kind := range [][2]string{{"POST enqueue/q", "POST take/q?"}, {"POST publish/t?max-age=1h", "POST consume/t?group=g&"}} {
		added, status := 0, 0
		add := func() {
			for c.do(anyStatus, kind[0], "", "Idempotency-Key", strconv.Itoa(added)).input.Status/100 != 2 {
				require.True(t, pause(c.ctx, 100*time.Millisecond))
			}
			added++
		}
		for status != http.StatusGatewayTimeout { // it is 503 if a read or a lease had to come first
			require.Less(t, added, 20)
			add()
			require.NoError(t, c.Members[0].Pause())
			status = c.do(anyStatus, kind[0], "", "Idempotency-Key", strconv.Itoa(added)).input.Status
			require.NoError(t, c.Members[0].Resume())
			require.Contains(t, []int{503, 504}, status)
			add()
		}
		for range added {
			c.do(204, "POST complete/"+c.do(200, kind[1], "").until("held").Receipt, "")
		}
		c.do(204, kind[1]+"wait=1s", "")
	}
}
