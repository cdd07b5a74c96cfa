package peer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	stableAfter    = time.Second
	connectTimeout = time.Second
)

// reconnectDelays is the pause between two attempts to open a session.
var reconnectDelays = backoff.Policy{Min: 20 * time.Millisecond, Max: 250 * time.Millisecond}

var (
	errSilent      = errors.New("peer stopped responding")
	errOpenTimeout = errors.New("peer does not respond to the handshake")
	errNoURL       = errors.New("peer has no usable URL")
	errEnded       = errors.New("the other side ended the connection")
	errBroken      = errors.New("the connection broke; the call may have been handled")
)

// remote is another member: its streams, and the session that carries them. run owns the session.
type remote struct {
	t             *Transport
	id            uint64
	urls          []string
	addresses     []address // of urls, immutable
	err           error     // why there is none
	bulk, control *stream
	calls         calls

	ctx     context.Context // ends when the member goes or the transport closes
	cancel  context.CancelFunc
	done    chan struct{} // closed when run has returned
	sending atomic.Bool   // a snapshot is under way
	failed  atomic.Int32  // snapshots that have failed since the last one that arrived
	version atomic.Uint32 // negotiated for the last session

	since atomic.Pointer[time.Time] // when the session came up; nil while there is none
}

func (t *Transport) newRemote(id uint64, urls []string) *remote {
	r := &remote{
		t:       t,
		id:      id,
		urls:    slices.Clone(urls),
		bulk:    newStream(),
		control: newStream(),
		calls:   calls{room: make(chan struct{}, callsMax)},
		done:    make(chan struct{}),
	}
	r.ctx, r.cancel = context.WithCancel(t.ctx)
	r.addresses, r.err = t.parseURLs(urls)
	return r
}

// parseURLs returns the usable ones, or an error when there is none.
func (t *Transport) parseURLs(urls []string) (usable []address, bad error) {
	for _, s := range urls {
		if a, err := parseAddress(s, t.cfg.Network); err != nil {
			bad = err
		} else {
			usable = append(usable, a)
		}
	}
	if len(usable) == 0 {
		return nil, errors.Join(errNoURL, bad)
	}
	return usable, nil
}

// open makes a connection of a kind: it tries the addresses in turn, each with a look-up of its name.
func (r *remote) open(ctx context.Context, kind connectionKind) (c *connection, err error) {
	for _, a := range r.addresses {
		if c, err = r.openAt(ctx, a, kind); err == nil || ctx.Err() != nil {
			return c, err
		}
	}
	return nil, err
}

func (r *remote) openAt(ctx context.Context, a address, kind connectionKind) (*connection, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, r.t.timing.open, errOpenTimeout)
	defer cancel()
	return dial(ctx, a, r.t.cfg.Network, func(c *connection) error {
		setUserTimeout(c.Conn, r.t.timing.patience(kind))
		err := c.greet(hello{cluster: r.t.cfg.ClusterID, from: r.t.cfg.ID, to: r.id, kind: kind})
		if err != nil || kind != kindControl || r.t.cfg.Versions == (Versions{}) {
			return err
		}
		version, err := c.negotiate(r.t.cfg.Versions)
		r.version.Store(version)
		return err
	})
}

// run keeps a session until the member goes. It begins when the member's former remote is over, so that the handler
// never hears of the old session's end after the new one's begin.
func (r *remote) run(after <-chan struct{}) {
	defer close(r.done)
	defer r.cancel()
	if after != nil {
		<-after
	}
	if r.err != nil {
		r.t.log.Error("cannot connect to a peer", "peer", formatID(r.id), "reason", r.err.Error())
		<-r.ctx.Done()
	}
	var logged string
	for failures := 0; r.ctx.Err() == nil; failures++ {
		began := time.Now()
		connected, err := r.session()
		if r.ctx.Err() != nil {
			return
		}
		if connected {
			logged = ""
			r.t.log.Warn("lost a peer", "peer", formatID(r.id), "reason", err.Error())
		} else if cause := causeOf(err); cause != logged {
			logged = cause
			r.t.log.Warn("cannot connect to a peer", "peer", formatID(r.id), "reason", err.Error())
		}
		// A session that lasted, or an attempt that took its time, needs no delay. What ends early is a refusal, or a
		// session that the other side ends again and again.
		if time.Since(began) >= stableAfter {
			failures = 0
		}
		if failures > 0 {
			reconnectDelays.Wait(r.ctx, failures-1)
		}
	}
}

// session opens both connections and serves them until one breaks, which it tells with the reason. Nothing of the session
// runs when it returns.
func (r *remote) session() (connected bool, _ error) {
	bulk, control, err := r.connect()
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(nil)
	bulk.in.silence, control.in.silence = r.t.timing.silence, r.t.timing.silence
	r.t.counters.dropped.Add(uint64(r.bulk.expire())) // an old vote is of use, an old proposal does harm
	r.bulk.open(bulk)
	r.control.open(control)
	r.calls.open()
	r.since.Store(new(time.Now()))
	r.t.log.Info("connected to a peer", "peer", formatID(r.id))
	r.t.cfg.Handler.Connected(r.id)

	var wg sync.WaitGroup
	for s, c := range map[*stream]*connection{r.bulk: bulk, r.control: control} {
		wg.Go(func() {
			if err := r.sender(s, c, ctx.Done()); err != nil {
				cancel(err)
			}
		})
		wg.Go(func() { cancel(r.listen(c, s == r.control)) })
	}
	<-ctx.Done()
	_ = bulk.Close() // which ends what reads and writes
	_ = control.Close()
	wg.Wait()

	// The order matters: what Send queues from now on belongs to the next session, and the call below covers all
	// that was queued before it.
	r.since.Store(nil)
	r.t.counters.dropped.Add(uint64(r.bulk.reset() + r.control.reset()))
	r.calls.reset()
	r.t.cfg.Handler.Unreachable(r.id)
	return true, context.Cause(ctx)
}

// connect opens both connections of a session, or none.
func (r *remote) connect() (bulk, control *connection, err error) {
	var wg sync.WaitGroup
	var controlErr error
	wg.Go(func() { control, controlErr = r.open(r.ctx, kindControl) })
	bulk, err = r.open(r.ctx, kindBulk)
	wg.Wait()
	if err = cmp.Or(err, controlErr); err == nil || errors.Is(err, errRefused) || errors.Is(err, ErrExpelled) {
		err = cmp.Or(r.t.cfg.Verify(r.ctx, r.id, err), err)
	}
	if err == nil {
		return bulk, control, nil
	}
	for _, c := range []*connection{bulk, control} {
		if c != nil {
			_ = c.Close()
		}
	}
	return nil, nil, err
}

// listen takes what the other side of a connection says, which answers only on control, and ends when its pulse stops.
func (r *remote) listen(c *connection, control bool) error {
	for {
		kind, body, err := c.expect(framePulse, frameAnswer)
		switch {
		case err == io.EOF:
			return errEnded
		case kind == frameAnswer && control:
			err = r.calls.answer(body)
		case kind == frameAnswer:
			err = errFraming
		}
		if err != nil {
			return err
		}
	}
}
