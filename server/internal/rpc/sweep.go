package rpc

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/latchkey-go/latchkey/server/internal/admit"
)

const (
	// sweepInterval is the time between two looks at the connections, and measureInterval between two at calls that wait to be
	// received.
	sweepInterval   = time.Second
	measureInterval = 20 * time.Millisecond

	// A connection makes no progress while it takes less than progressBytes, or sends less and completes no request.
	progressBytes = 64 << 10
	// stalledSweeps is how long a message may stay unread, or a request unfinished, while others wait for its memory.
	stalledSweeps = 2
	// endedSweeps is how long the shortage may outlast the end of the unread streams before their connection is closed.
	endedSweeps = 5
	// blockedSweeps is how long calls wait behind unfinished requests of their connection. A proxy may be unable to finish
	// those while it has data for a waiting call.
	blockedSweeps = 10
	// unreadSweeps is how long responses of unreadBytes or more may stay unread in any case.
	unreadSweeps = 30
	unreadBytes  = 128 << 10
)

var (
	errUnread  = overloaded(codes.Unavailable, "the stream was ended because its client does not read it")
	errStalled = overloaded(codes.Unavailable, "the connection was closed because its client does not finish requests or read responses")
)

// Run takes memory back from clients that hold it and make no progress, until the member stops.
func (b *Budget) Run() {
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()
	var measure <-chan time.Time // nil while no call waits to be received
	for {
		select {
		case <-ticker.C:
			b.sweep()
		case <-b.queuing:
			if measure == nil {
				measure = time.After(measureInterval)
			}
		case <-measure:
			measure = nil
			b.measureQueues()
		case <-b.cfg.Stopped.Done():
			return
		}
	}
}

func (b *Budget) measureQueues() {
	b.queues.Range(func(e, _ any) bool {
		e.(*entrance).measure()
		signal(b.queuing)
		return true
	})
}

// shortages tell for which memory accounts have waited a whole sweep.
type shortages struct{ calls, events admit.Shortage }

// blame reports whether a hold adds to a shortage.
func (s shortages) blame(h *admit.Hold) bool {
	if h.Kind() == admit.Events {
		return s.events.Blames(h.Account())
	}
	return s.calls.Blames(h.Account())
}

func (b *Budget) sweep() {
	short := shortages{calls: b.pool.Starved(admit.Calls), events: b.pool.Starved(admit.Events)}
	for _, m := range b.inProcess.age() {
		if m.stream != nil && short.blame(&m.held) {
			m.stream.abort(m.held.Kind())
		}
	}
	closed := 0
	b.links.Range(func(_, value any) bool {
		l := value.(*link)
		if b.sweepUnsent(l, short) || b.sweepUnfinished(l, short) {
			l.conn.Abort()
			closed++
		}
		return true
	})
	if closed > 0 && b.cfg.Logger != nil {
		b.cfg.Logger.Warn("closed stalled client connections that held memory", "connections", closed)
	}
	b.recent.Store(nil) // it would keep deleted keys in memory
	b.forgetDeletedUsers()
}

func (b *Budget) forgetDeletedUsers() {
	r := b.opened.Load()
	if r == nil {
		return
	}
	users := r.cfg.Guard.backend.Auth()
	b.users.Range(func(name, _ any) bool {
		if users.User(name.(string)) == nil {
			b.users.Delete(name)
		}
		return true
	})
}

// progress is what the sweeps have seen of a connection.
type progress struct {
	sent, read, requests uint64 // at the last progress
	sendStall, recvStall int    // sweeps since then
	blamed               int    // successive sweeps in which its unread messages added to a shortage
}

// sweepUnsent ends the unread streams of a connection whose memory is needed, and reports whether the connection has to be
// closed. gRPC frees a queued message only when it is written, or with its connection. So that is closed for the unread
// responses of unary calls, and for what ended streams have left behind if there is no room to make that last.
func (b *Budget) sweepUnsent(l *link, short shortages) (abort bool) {
	old, p := l.age(), &l.progress
	if sent := l.conn.BytesSent(); len(old) == 0 || sent-p.sent >= progressBytes {
		p.sent = sent
		p.sendStall = 0
	} else {
		p.sendStall++
	}
	var responses int64
	for _, m := range old {
		if m.response {
			responses += m.held.Amount()
		}
	}
	overdue := p.sendStall >= unreadSweeps && responses >= unreadBytes
	blamed := false
	for _, m := range old {
		// A large response may take long, so only events count as unread while their connection makes progress.
		events := m.held.Kind() == admit.Events && !m.response
		needed := (events || p.sendStall > 0) && short.blame(&m.held)
		if !needed && (!overdue || !m.response) {
			continue
		}
		blamed = true
		if m.stream != nil {
			m.stream.abort(m.held.Kind())
		}
		if m.stream == nil || p.blamed >= endedSweeps && (m.stranded || m.held.Kind() == admit.Calls) {
			_ = m.held.Account().Refuse(m.held.Kind(), m.held.Amount(), errStalled) // the client sees only the close
			return true
		}
	}
	p.blamed++
	if !blamed {
		p.blamed = 0
	}
	return false
}

// sweepUnfinished reports whether a connection has to be closed for requests that it does not finish.
func (b *Budget) sweepUnfinished(l *link, short shortages) (abort bool) {
	p := &l.progress
	unfinished, requests, read := l.receiving.Load(), l.received.Load(), l.conn.BytesReceived()
	if unfinished == 0 || requests != p.requests || read-p.read >= progressBytes {
		p.requests = requests
		p.read = read
		p.recvStall = 0
		return false
	}
	p.recvStall++
	if a := l.lastReceiver.Load(); p.recvStall >= stalledSweeps && short.calls.Blames(a.Account) {
		_ = a.Refuse(admit.Calls, unfinished*int64(b.cfg.MessageBytes), errStalled) // the client sees only the close
		return true
	}
	if p.recvStall >= blockedSweeps {
		l.entrances.Range(func(_, e any) bool {
			e.(*entrance).refuseAll()
			return true
		})
	}
	return false
}
