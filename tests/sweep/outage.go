package sweep

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// Kind says how long a call lasts in an outage.
type Kind string

// The two kinds of call.
const (
	// Wait lasts until its context or its session ends.
	Wait Kind = "wait"
	// Request lasts until its deadline, or for the client's RequestTimeout if it has none.
	Request Kind = "request"
)

// Timing is what a call's documentation says about its return.
type Timing struct {
	Kind Kind
	// Releases says that after its context has ended, the call gives up what it holds, which is a request.
	Releases bool
	// EndsWith is an error with which a wait may end early, beside client.ErrSessionLost.
	EndsWith error
}

const (
	// outageDeadline is the deadline of the calls that have one.
	outageDeadline = time.Second
	// outageTime is when a call without a deadline is canceled. It outlasts every timeout and the session.
	outageTime = time.Minute
	// atOnce is the time that a call gets to return.
	atOnce = 100 * time.Millisecond
	// closeLimit is the time that Client.Close gets afterwards: the stop time of an unreleased handle, and two waits for the cluster.
	closeLimit = 4 * time.Second
)

// outage is a cluster that one client cannot reach.
type outage struct {
	Timing
	hasDeadline bool
	silent      bool // connections stay open and carry nothing; otherwise they break and are refused

	begun atomic.Bool
	mu    sync.Mutex // protects conns
	conns []net.Conn
}

// RunOutages calls each row in an outage, with and without a deadline, and checks when it returns. The backend must use
// virtual time. Of an Op only Call is used.
func RunOutages(t *testing.T, backend Backend, rows []Row, timingOf func(Row) Timing) {
	for _, column := range []struct {
		name                string
		hasDeadline, silent bool
	}{
		{"refused", false, false}, {"refused,deadline", true, false}, {"silent", false, true}, {"silent,deadline", true, true},
	} {
		t.Run(column.name, func(t *testing.T) {
			t.Parallel()
			var trials []*Trial
			for _, row := range rows {
				trial := newTrial(row, noFault, 0)
				trial.outage = &outage{Timing: timingOf(row), hasDeadline: column.hasDeadline, silent: column.silent}
				trials = append(trials, trial)
			}
			for _, r := range runRounds(t, backend, trials) {
				if r.Failure != "" {
					t.Errorf("%s: %s", r.Row, r.Failure)
				}
			}
		})
	}
}

func (t *Trial) runInOutage() {
	t.Other = t.NewClient()
	t.Client = t.Connect(func(cfg *client.Config) { cfg.Dialer = t.outage.around(cfg.Dialer) })
	op := t.row.Setup(t)
	time.Sleep(settleTime)
	t.outage.begin()
	time.Sleep(atOnce) // so that the client notices a broken connection

	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Ctx)) // which has a deadline
	defer cancel()
	ends := outageTime
	if t.outage.hasDeadline {
		ends = outageDeadline
		ctx, cancel = context.WithTimeout(ctx, ends)
		defer cancel()
	} else {
		defer time.AfterFunc(ends, cancel).Stop()
	}
	start := time.Now()
	err := op.Call(ctx)
	t.judgeDuration(time.Since(start), ends, err)

	start = time.Now()
	require.NoError(t, t.Client.Close())
	if took := time.Since(start); took > closeLimit {
		t.Errorf("Client.Close took %v", took)
	}
}

// judgeDuration checks how long a call took whose context has ended after ends.
func (t *Trial) judgeDuration(took, ends time.Duration, err error) {
	limit := ends
	if t.outage.Kind == Request && !t.outage.hasDeadline {
		limit = t.Client.RequestTimeout()
	}
	if t.outage.Releases {
		limit += t.Client.RequestTimeout()
	}
	excused := errors.Is(err, client.ErrSessionLost) || err != nil && errors.Is(err, t.outage.EndsWith)
	switch {
	case took > limit+atOnce:
		t.Errorf("the %s returned after %v instead of %v: %v", t.outage.Kind, took, limit, err)
	case t.outage.Kind == Wait && took < ends && !excused:
		t.Errorf("the wait returned after %v, before its context or its session ended: %v", took, err)
	case t.outage.hasDeadline && errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, client.ErrUnavailable):
		t.Errorf("the timeout of the %s does not match client.ErrUnavailable: %v", t.outage.Kind, err)
	}
}

// around returns a dialer whose connections meet the outage.
func (o *outage) around(dial dialer) dialer {
	return func(ctx context.Context, endpoint string) (net.Conn, error) {
		if o.begun.Load() && o.silent {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		if o.begun.Load() {
			return nil, errors.New("connection refused")
		}
		conn, err := dial(ctx, endpoint)
		if err != nil {
			return nil, err
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		o.conns = append(o.conns, conn)
		return &outageConn{Conn: conn, silent: &o.begun}, nil
	}
}

func (o *outage) begin() {
	o.begun.Store(true)
	if o.silent {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, conn := range o.conns {
		_ = conn.Close()
	}
}

// outageConn drops what it carries once it is silent.
type outageConn struct {
	net.Conn
	silent *atomic.Bool
}

func (c *outageConn) Write(b []byte) (int, error) {
	if c.silent.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *outageConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.silent.Load() {
			return n, err
		}
	}
}
