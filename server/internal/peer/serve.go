package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// handshakesMax bounds the connections that have not said yet who they are; a further one ends the oldest, since a
// member says it at once. Those that have are bounded by the members: one connection of each kind, a newer one ends the older.
const handshakesMax = 64

// acceptDelays is the pause after the process ran out of what a connection needs.
var acceptDelays = backoff.Policy{Min: 5 * time.Millisecond, Max: time.Second}

// inbound is a connection that another member opened.
type inbound struct {
	*connection
	secure bool           // begins with a TLS handshake
	from   uint64         // immutable once greeted
	kind   connectionKind // likewise; 0 before. Transport.mu protects both until then

	writing sync.Mutex // one frame after the other; held while writing
	serving serving
}

// Serve accepts connections of other members, with TLS if secure, until Close, which closes l, and then returns nil.
// Any other end of l is its error. Several listeners may be served.
func (t *Transport) Serve(l net.Listener, secure bool) error {
	if !t.enter() {
		_ = l.Close()
		return nil
	}
	defer t.wg.Done()
	defer func() { _ = l.Close() }()
	defer context.AfterFunc(t.ctx, func() { _ = l.Close() })()
	for failures := 0; ; {
		c, err := l.Accept()
		switch {
		case err == nil:
			failures = 0
			t.accept(c, secure)
		case t.ctx.Err() != nil:
			return nil
		case slices.ContainsFunc(transientErrors, func(e error) bool { return errors.Is(err, e) }):
			acceptDelays.Wait(t.ctx, failures)
			failures++
		default:
			return fmt.Errorf("accept peer connections: %w", err)
		}
	}
}

// transientErrors are the errors of Accept that pass.
var transientErrors = []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM, syscall.ECONNABORTED}

// accept starts the goroutine of a connection, unless there are too many.
func (t *Transport) accept(c net.Conn, secure bool) {
	in := &inbound{connection: newConnection(c), secure: secure}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		t.counters.rejected.Add(1)
		_ = c.Close()
		return
	}
	if len(t.greeting) >= handshakesMax {
		_ = t.greeting[0].Close() // its goroutine does the rest
		t.greeting = t.greeting[1:]
	}
	t.accepted[in], t.greeting = struct{}{}, append(t.greeting, in)
	t.wg.Go(func() {
		defer t.leave(in)
		defer context.AfterFunc(t.ctx, func() { _ = in.Close() })()
		t.serve(in)
	})
}

// greeted notes who it is. An older connection of the same kind has been given up by its member, which may be known
// here only much later; two members with one id would end each other's.
func (t *Transport) greeted(in *inbound, h hello) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h.kind != kindSnapshot { // which are bounded elsewhere
		for old := range t.accepted {
			if old.from == h.from && old.kind == h.kind {
				_ = old.Close()
			}
		}
	}
	in.from, in.kind = h.from, h.kind
	t.greeting = slices.DeleteFunc(t.greeting, func(other *inbound) bool { return other == in })
	_ = in.setDirect(true) // nothing remains of the handshake
}

func (t *Transport) leave(in *inbound) {
	_ = in.Close()
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.accepted, in)
	t.greeting = slices.DeleteFunc(t.greeting, func(other *inbound) bool { return other == in })
}

// serve is the life of an accepted connection.
func (t *Transport) serve(in *inbound) {
	setUserTimeout(in.Conn, t.timing.patience(kindBulk))
	if err := t.admit(t.ctx, in); err != nil {
		if !errors.Is(err, errAnswered) {
			t.counters.rejected.Add(1)
		}
		return
	}
	setUserTimeout(in.Conn, t.timing.patience(in.kind))
	if in.kind == kindSnapshot {
		t.serveSnapshot(in)
		return
	}
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	t.wg.Go(func() { in.pulse(ctx, t.timing.pulse) })
	if err := t.receive(ctx, in); err != nil && t.ctx.Err() == nil {
		t.log.Warn("ended a peer's connection", "peer", formatID(in.from), "reason", err.Error())
		in.offer(refusal(err))
	}
}

// receive delivers what comes on a connection. It returns nil when the other side ended it, or it broke.
func (t *Transport) receive(ctx context.Context, in *inbound) error {
	var ms []*raftpb.Message
	for {
		kind, body, err := in.in.next()
		switch {
		case errors.Is(err, errChecksum), errors.Is(err, errFraming):
			return err
		case err != nil:
			return nil
		case kind == frameMessages:
			t.counters.bytesReceived.Add(uint64(headerBytes + len(body)))
			ms, err = decodeMessages(body, ms[:0])
			if err == nil {
				err = t.deliver(in.from, ms)
			}
			clear(ms)
		case kind == frameQuestion && in.kind == kindControl:
			err = in.question(ctx, t, body)
		case kind == frameCancel && in.kind == kindControl && len(body) == callIDBytes:
			in.serving.cancel(binary.LittleEndian.Uint64(body))
		default:
			err = errFraming
		}
		if err != nil {
			return err
		}
	}
}

// deliver gives the messages of a frame to the handler, without those that must not reach raft: after a change of members
// that is normal.
func (t *Transport) deliver(from uint64, ms []*raftpb.Message) error {
	if t.ctx.Err() != nil {
		return ErrClosed
	}
	if !t.known(from) {
		return errors.New("no longer a member")
	}
	good := ms[:0]
	for _, m := range ms {
		if err := t.checkMessage(from, m); err != nil {
			t.counters.rejected.Add(1)
			t.refuse(err)
			continue
		}
		good = append(good, m)
	}
	if len(good) > 0 {
		t.counters.messagesReceived.Add(uint64(len(good)))
		t.cfg.Handler.Messages(from, good)
	}
	return nil
}

// say writes a frame, after those that others write. It may block; that the connection is broken, others find.
func (in *inbound) say(frame []byte) {
	in.writing.Lock()
	defer in.writing.Unlock()
	if in.setDirect(false) == nil {
		_, _ = in.top.Write(frame)
	}
	_ = in.setDirect(true)
}

// offer writes a small frame if that need not wait.
func (in *inbound) offer(frame []byte) {
	if !in.writing.TryLock() {
		return
	}
	defer in.writing.Unlock()
	if in.retry() {
		_, _ = in.top.Write(frame)
	}
}

// pulse shows the member that this one lives, whatever its handlers do, until ctx ends. It never waits for the member: if
// that does not take its pulse, something else is under way.
func (in *inbound) pulse(ctx context.Context, interval time.Duration) {
	frame := sealed(framePulse)
	for backoff.Sleep(ctx, untilPulse(time.Now(), interval)) {
		in.offer(frame)
	}
}

// untilPulse returns the time until the next multiple of interval. The pulses of all connections thus share one wake-up.
func untilPulse(now time.Time, interval time.Duration) time.Duration {
	return now.Truncate(interval).Add(interval).Sub(now)
}
