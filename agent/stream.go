package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/caller"
)

const (
	streamPath = "/v1/stream"
	// streamedMax is the limit of the classes whose requests need no connection of their own.
	streamedMax = 1 << 16
	// callsMax limits the calls of one stream. It has room for all classes, so that none can block another.
	callsMax = 4 * streamedMax
	// closeTimeout is how long a stream that the agent ends waits for its caller to read the last notices.
	closeTimeout = time.Second
)

var errNoUpgrade = errUpgrade.errorf("%s is a WebSocket, but the request has arrived without the headers Upgrade and Connection; "+
	`a proxy must forward them. In nginx, add: proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; `+
	`proxy_set_header Connection "upgrade";`, streamPath)

// stream is a WebSocket that carries any number of requests and holds. docs/internals/stream.md has the protocol, and
// the invariants that the comments here name.
//
// One goroutine reads, and executes the orders that need no wait. Each call and each delivery has a goroutine of its
// own, and so have the outbox and the review of the caller's pings.
type stream struct {
	agent  *Agent
	out    *outbox
	caller caller.Process
	ttl    time.Duration   // of the session of its holds; 0 for the client's own
	server context.Context // ends when the http.Server shuts down
	ctx    context.Context // ends with the connection

	turns    map[class]turns // of the classes whose orders are brief
	running  sync.WaitGroup  // all goroutines but the reader
	finished chan struct{}   // closed when the stream has no call, and takes no more

	// mu protects what follows, and the fields of calls and grants that change. The notices about holds are put while it is
	// held, so their order is that of these changes.
	mu         sync.Mutex
	calls      map[int64]*call
	grants     map[int64]*grant
	delivered  int64           // the number of the latest delivery
	session    *client.Session // of all holds that were not reported lost
	pings      pings
	isFinished bool
}

// serveStream returns an error only if it has written nothing.
func (a *Agent) serveStream(r *request) error {
	if err := checkUpgrade(r); err != nil {
		return err
	}
	if err := a.admit(connected, false); err != nil {
		return err
	}
	defer a.dismiss(connected)
	_ = r.control.SetReadDeadline(time.Time{}) // the server's ReadTimeout would end the stream
	conn, err := websocket.Accept(r.w, r.Request, nil)
	if err != nil { // Accept has responded
		a.logProblem(streamPath, errInvalid.errorf("%w", err))
		return nil
	}
	conn.SetReadLimit(orderBytesMax)
	ctx, cancel := context.WithCancelCause(caller.With(context.WithoutCancel(r.Context()), r.caller))
	s := &stream{
		agent: a, out: newOutbox(), caller: r.caller, ttl: r.sessionTTL(), server: r.server, ctx: ctx,
		finished: make(chan struct{}), calls: make(map[int64]*call), grants: make(map[int64]*grant),
	}
	s.turns = map[class]turns{adding: make(turns, orderTurns), finishing: make(turns, orderTurns), managing: make(turns, orderTurns)}
	s.pings.begin(ctx)
	s.running.Go(func() { s.write(conn, cancel) })
	s.running.Go(func() { s.review(cancel) })
	if err := s.read(&inbox{conn: conn}); errors.Is(err, errProtocol) {
		a.log.Warn("a stream is closed, because its caller does not keep to the protocol", "caller", s.caller.String(), "error", err)
	}
	cancel(errGone)
	_ = conn.CloseNow()
	s.running.Wait()
	return nil
}

func checkUpgrade(r *request) error {
	if r.Method != http.MethodGet {
		r.w.Header().Set("Allow", http.MethodGet)
		return errMethod.errorf("%s needs GET, not %s", streamPath, r.Method)
	}
	upgrades := strings.Contains(strings.ToLower(strings.Join(r.Header.Values("Connection"), ",")), "upgrade")
	if !upgrades || !r.ProtoAtLeast(1, 1) || !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return errNoUpgrade
	}
	return r.parse("", []string{"ttl"})
}

// read executes the caller's orders until the connection ends.
func (s *stream) read(in *inbox) error {
	var acknowledged int64
	for {
		orders, err := in.read(s.ctx)
		if err != nil {
			return err
		}
		hasPing := slices.ContainsFunc(orders, func(o *order) bool { return o.Do == "ping" })
		if hasPing { // first, because a grant needs a promise, and the first promise needs a pong
			s.pong()
		}
		for _, o := range orders {
			if err := s.execute(o); err != nil {
				return err
			}
		}
		if hasPing || in.received-acknowledged >= pieceBytes {
			acknowledged = in.received
			s.out.put(notice{Event: eventAck, Bytes: acknowledged}, nil)
		}
		s.out.awaitWritten(s.ctx)
	}
}

// execute does not wait. An error ends the stream.
func (s *stream) execute(o *order) error {
	switch {
	case o.Do == "ping": // read has sent the pong
	case o.Do == "ack":
		s.out.acknowledge(o.Bytes)
	case o.Do == "start":
		s.start(o.N)
	case o.Do == "more":
		s.addSlots(o.N, o.Slots)
	case o.Do == "progress" && o.N < 0:
		s.setProgress(o)
	case o.N < 0, o.Name == "" && verdicts[o.Do] != nil:
		s.decide(o)
	default:
		return s.open(o)
	}
	return nil
}

// open starts a call.
func (s *stream) open(o *order) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o.N == 0 || s.calls[o.N] != nil {
		return fmt.Errorf("%w: the order %.50q has the number %d, which is not positive or is in use", errProtocol, o.Do, o.N)
	}
	if s.isFinished {
		s.out.put(problemNotice(o.N, eventDone, errStopping))
		return nil
	}
	if len(s.calls) >= callsMax {
		s.out.put(problemNotice(o.N, eventDone, errBusy.errorf("%d calls of the stream are open, which is the agent's limit", callsMax)))
		return nil
	}
	c := newCall(s, o)
	s.calls[o.N] = c
	s.running.Go(func() { c.serve(o) })
	return nil
}

// addSlots lets a worker or subscription have more deliveries or messages.
func (s *stream) addSlots(n int64, more int) {
	s.mu.Lock()
	c := s.calls[n]
	s.mu.Unlock()
	if c != nil && c.slots != nil {
		c.slots.add(more)
	}
}

// write runs the outbox, and then ends the stream.
func (s *stream) write(conn *websocket.Conn, end context.CancelCauseFunc) {
	defer end(errGone)
	if s.out.write(s.ctx, conn, s.finished) != nil {
		return
	}
	impatience := time.AfterFunc(closeTimeout, func() { end(errStopping) })
	defer impatience.Stop()
	_ = conn.Close(websocket.StatusGoingAway, errStopping.Error())
}

// review applies the rules that depend on time. It ends the stream when the agent's client is closed, and after the
// server's shutdown as soon as the calls have ended or the caller is late. A late caller may never read their responses.
func (s *stream) review(end context.CancelCauseFunc) {
	stop := context.AfterFunc(s.server, s.finishIfIdle)
	defer stop()
	outageCheck := time.Now().Add(outageInterval)
	for backoff.Sleep(s.ctx, s.reviewPings()) {
		if s.agent.client.Closed() || s.server.Err() != nil && s.isLate() {
			end(errStopping)
		}
		if !time.Now().Before(outageCheck) {
			outageCheck = time.Now().Add(outageInterval)
			s.reportOutage()
		}
	}
}

func (s *stream) finishIfIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finishIfIdleLocked()
}

func (s *stream) finishIfIdleLocked() {
	if len(s.calls) == 0 && !s.isFinished && s.server.Err() != nil {
		s.isFinished = true
		close(s.finished)
	}
}

// outageInterval separates two looks at whether the agent has its cluster.
const outageInterval = 15 * time.Second

// reportOutage ends workers, subscriptions, watches and cron entries while the agent is cut off. Their callers then log
// that, and can reach another agent.
func (s *stream) reportOutage() {
	trouble := s.agent.client.Trouble()
	if trouble == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.calls {
		if c.movesOn {
			c.cancel(errUnavailable.errorf("%w", trouble))
		}
	}
}
