package admission

import (
	"time"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

const (
	// sweepInterval is the time between two looks at the connections, and measureInterval between two at calls that wait to be
	// received.
	sweepInterval   = time.Second
	measureInterval = 20 * time.Millisecond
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
		e.(*receiveQueue).measure()
		b.queuing.Notify()
		return true
	})
}

// shortages tell for which memory accounts have waited a whole sweep.
type shortages struct{ calls, events fairshare.Shortage }

// blame reports whether a hold adds to a shortage.
func (s shortages) blame(h *fairshare.Hold) bool {
	if h.Kind() == fairshare.Events {
		return s.events.Blames(h.Account())
	}
	return s.calls.Blames(h.Account())
}

func (b *Budget) sweep() {
	short := shortages{calls: b.pool.Starved(fairshare.Calls), events: b.pool.Starved(fairshare.Events)}
	for _, m := range b.inProcess.age() {
		if m.stream != nil && short.blame(&m.held) {
			m.stream.abort(m.held.Kind())
		}
	}
	closed := 0
	b.conns.Range(func(_, value any) bool {
		cc := value.(*clientConn)
		if b.sweepUnsent(cc, short) || b.sweepUnfinished(cc, short) {
			cc.transport.Abort()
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

// sweepUnsent ends the unread streams of a connection, and reports whether the connection has to be closed.
func (b *Budget) sweepUnsent(cc *clientConn, short shortages) (abort bool) {
	old := cc.age()
	var responseBytes int64
	for _, m := range old {
		if m.response {
			responseBytes += m.held.Amount()
		}
	}
	cc.sendProgress = cc.sendProgress.next(cc.transport.BytesSent(), len(old) > 0)
	ended := false
	for _, m := range old {
		action := decideUnread(cc.sendProgress, responseBytes, unreadFacts{
			kind:      m.held.Kind(),
			unary:     m.stream == nil,
			response:  m.response,
			unmovable: m.unmovable,
			blamed:    short.blame(&m.held),
		})
		if action == leaveAlone {
			continue
		}
		ended = true
		if m.stream != nil {
			m.stream.abort(m.held.Kind())
		}
		if action == closeConnection {
			_ = m.held.Account().Refuse(m.held.Kind(), m.held.Amount(), errStalled) // the client sees only the close
			return true
		}
	}
	if ended {
		cc.sendProgress.ending++
	} else {
		cc.sendProgress.ending = 0
	}
	return false
}

// sweepUnfinished reports whether a connection has to be closed for requests that it does not finish.
func (b *Budget) sweepUnfinished(cc *clientConn, short shortages) (abort bool) {
	unfinished := cc.receiving.Load()
	cc.receiveProgress = cc.receiveProgress.next(cc.received.Load(), cc.transport.BytesReceived(), unfinished > 0)
	if unfinished == 0 {
		return false
	}
	a := cc.lastReceiver.Load()
	switch decideUnfinished(cc.receiveProgress, short.calls.Blames(a.Account)) {
	case closeConnection:
		_ = a.Refuse(fairshare.Calls, unfinished*int64(b.cfg.MessageBytes), errStalled) // the client sees only the close
		return true
	case refuseQueued:
		for _, q := range cc.queues.Range {
			q.(*receiveQueue).refuseAll()
		}
	}
	return false
}
