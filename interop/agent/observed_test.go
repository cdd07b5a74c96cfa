package agent

import (
	"cmp"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/agent"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// observedAgent is an agent in this process, behind a relay. It reports what a caller has left open, and delays orders or grants.
type observedAgent struct {
	site   *site
	client *client.Client
	url    string

	mu          sync.Mutex // protects the fields below, and those of the streams
	streams     map[*observedStream]bool
	receipts    map[string]bool // granted, and without a verdict so far
	requests    int             // all calls that have arrived
	grants      int
	verdicts    int  // receipts that have come back
	frozen      bool // orders wait, except pings and acks
	delayGrants bool // a grant is sent only when its caller has withdrawn the call
}

// observedStream is one stream through an observedAgent. Its maps are keyed by the field n.
type observedStream struct {
	observer      *observedAgent
	caller, agent *peer

	open     map[int64]bool   // calls without a done
	receipts map[int64]string // of grants
	ended    map[int64]bool   // by a verdict or a withdrawal
	orders   []message        // that wait while the agent is frozen
	notices  []message        // from a delayed grant onward
}

func (s *site) observedAgent(conf agent.Config) *observedAgent {
	c := s.lastingClient()
	a := agent.New(c, conf)
	server := httptest.NewServer(a)
	s.t.Cleanup(func() {
		a.Shutdown(s.t.Context())
		server.Close()
	})
	o := &observedAgent{site: s, client: c, streams: make(map[*observedStream]bool), receipts: make(map[string]bool)}
	o.url = relayStreams(s.t, server.URL, o.relay)
	return o
}

// lastingClient returns a client whose session outlasts the test.
func (s *site) lastingClient() *client.Client {
	log := slog.New(slog.NewTextHandler(s.t.Output(), nil))
	c, err := client.New(client.Config{Endpoints: s.Endpoints(), SessionTTL: 10 * time.Minute, Logger: log})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// countJobs returns how many jobs of a queue are not completed.
func (s *site) countJobs(c *client.Client, name string) int {
	q, err := queue.Open[[]byte](s.ctx, c, name)
	require.NoError(s.t, err)
	stats, err := q.Stats(s.ctx)
	require.NoError(s.t, err)
	return stats.Ready + stats.Delayed + stats.Running + stats.Dead
}

// run executes a line of the function ask in clients/python/tests/aio/case.py.
func (o *observedAgent) run(command string) int {
	s := o.site
	words := strings.Fields(command)
	switch words[0] {
	case "jobs": // QUEUE
		return s.countJobs(o.client, words[1])
	case "break": // LOCK TOKEN
		token, err := strconv.ParseInt(words[2], 10, 64)
		require.NoError(s.t, err)
		require.NoError(s.t, lock.Break(s.ctx, o.client, words[1], fence.Token(token), lock.AtOnce()))
	case "enqueue-with-timeout": // QUEUE
		q, err := queue.Open[int](s.ctx, o.client, words[1])
		require.NoError(s.t, err)
		_, err = q.Enqueue(s.ctx, 0, queue.Timeout(2*time.Second))
		require.NoError(s.t, err)
	default:
		return o.runOnStreams(command)
	}
	return 0
}

func (o *observedAgent) runOnStreams(command string) (result int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch command {
	case "requests":
		return o.requests
	case "grants":
		return o.grants
	case "verdicts":
		return o.verdicts
	case "receipts":
		return len(o.receipts)
	case "open":
		for s := range o.streams {
			result += len(s.open)
		}
	case "freeze":
		o.frozen = true
	case "delay-grants":
		o.delayGrants = true
	case "resume":
		o.frozen = false
		o.delayGrants = false
		for s := range o.streams {
			s.forwardOrders(s.orders...)
			s.orders = nil
			s.flushNotices()
		}
	case "disconnect":
		for s := range o.streams {
			s.caller.cut()
		}
	default:
		o.site.t.Fatalf("unknown command %q", command)
	}
	return result
}

func (o *observedAgent) relay(caller, agent *peer) {
	s := &observedStream{
		observer: o, caller: caller, agent: agent,
		open: make(map[int64]bool), receipts: make(map[int64]string), ended: make(map[int64]bool),
	}
	o.mu.Lock()
	o.streams[s] = true
	o.mu.Unlock()

	pump(caller, agent, s.onOrders, s.onNotices)

	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.streams, s)
}

// recordVerdict does nothing unless the receipt is outstanding.
func (o *observedAgent) recordVerdict(receipt string) {
	if o.receipts[receipt] {
		delete(o.receipts, receipt)
		o.verdicts++
	}
}

func (s *observedStream) onOrders(m message) {
	o := s.observer
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, order := range m.frames {
		if order.isCall() {
			o.requests++
			s.open[order.N] = true
		}
	}
	onlyUpkeep := len(m.frames) > 0 && !m.has(func(order frame) bool { return !order.isUpkeep() })
	if o.frozen && !onlyUpkeep {
		s.orders = append(s.orders, m)
		return
	}
	s.forwardOrders(m)
	s.flushNotices()
}

func (s *observedStream) forwardOrders(messages ...message) {
	for _, m := range messages {
		for _, order := range m.frames {
			if order.isVerdict() {
				s.ended[order.N] = true
				s.observer.recordVerdict(cmp.Or(order.Name, s.receipts[order.N]))
			}
		}
		s.agent.forward(m)
	}
}

func (s *observedStream) onNotices(m message) {
	o := s.observer
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, notice := range m.frames {
		switch notice.Event {
		case "done":
			delete(s.open, notice.N)
		case "held":
			s.recordGrant(notice)
		}
	}
	s.notices = append(s.notices, m)
	s.flushNotices()
}

func (s *observedStream) recordGrant(grant frame) {
	o := s.observer
	o.grants++
	o.receipts[grant.Receipt] = true
	s.receipts[grant.N] = grant.Receipt
	if s.ended[grant.N] { // the withdrawal has crossed the grant, and releases it
		o.recordVerdict(grant.Receipt)
	}
}

// flushNotices forwards the notices up to the first grant that is delayed.
func (s *observedStream) flushNotices() {
	isDelayed := func(notice frame) bool {
		return s.observer.delayGrants && notice.Event == "held" && !s.ended[cmp.Or(notice.Work, notice.N)]
	}
	for len(s.notices) > 0 && !s.notices[0].has(isDelayed) {
		s.caller.forward(s.notices[0])
		s.notices = slices.Delete(s.notices, 0, 1)
	}
}
