package admission

import (
	"weak"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// messageCost is what a message costs until it is written.
type messageCost struct {
	held     fairshare.Hold
	response bool // to a request, unlike the events of a watch

	// Only for a message of a stream.
	stream *Stream
	bytes  int64         // its part of stream.unwritten
	shared *sharedEvents // has a reference to each of events
	events [][]byte
}

func (c *messageCost) release() {
	c.held.Release()
	if c.stream != nil {
		c.shared.refer(c.events, -1)
		c.stream.unwritten.Add(-c.bytes)
		c.stream.written.Notify()
	}
}

// ended reports whether the message is of a stream, other than a pipe, that has ended. gRPC keeps it until the client reads
// or cancels the stream.
func (c *messageCost) ended() bool {
	return c.stream != nil && c.stream.kind == fairshare.Events && c.stream.Err() != nil
}

// moveToStreams charges the message as part of its stream, so that other streams get its memory for events. It reports whether
// it fits. A quarter of the memory for streams stays free for new ones.
func (c *messageCost) moveToStreams() bool {
	if c.held.Kind() == fairshare.Streams {
		return true
	}
	a := c.stream.account.Load()
	bytes := c.held.Amount() + a.endedEvents.missing(c.events)
	kept := a.Hold(fairshare.Streams)
	if a.Held(fairshare.Streams)+bytes > a.Max(fairshare.Streams)/4*3 || !kept.Grow(bytes) {
		return false
	}
	kept.Resize(c.held.Amount())
	a.endedEvents.refer(c.events, 1)
	c.shared.refer(c.events, -1)
	c.held.Release()
	c.shared = &a.endedEvents
	c.held = kept
	return true
}

// unsent is a message that gRPC has not written yet. clientConn.mu protects it.
type unsent struct {
	messageCost
	older, newer *unsent
	listed       bool
	sweeps       int // that have found it
	// gRPC loses a message that it gets just as the stream is reset. So after one sweep only gRPC refers to the receipt, and
	// the memory is returned if the garbage collector has taken that.
	receipt *receipt
	weak    weak.Pointer[receipt]
}

// outgoing is a message whose memory is returned when gRPC has written it. To a stats handler it is the message.
type outgoing struct {
	proto.Message     // nil if encoded is set
	size          int // what proto.Size has just returned for it
	encoded       mem.BufferSlice
	receipt       *receipt
}

// receipt is what gRPC keeps with an outgoing message: the mem.BufferPool of its endMark.
type receipt struct {
	conn   *clientConn
	unsent *unsent
}

// track takes over the cost of a message that is about to be sent.
func (cc *clientConn) track(cost messageCost) *receipt {
	u := &unsent{messageCost: cost}
	m := &receipt{conn: cc, unsent: u}
	u.receipt = m
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if cc.closed {
		u.release()
		return m
	}
	u.listed = true
	u.older = cc.unsent
	if u.older != nil {
		u.older.newer = u
	}
	cc.unsent = u
	return m
}

// endMark is the empty last buffer of an outgoing message. gRPC returns no buffer of less capacity to its pool.
var endMark = make([]byte, 0, 2<<10)

func (m *receipt) Get(length int) *[]byte { return new(make([]byte, length)) }
func (m *receipt) Put(*[]byte)            { m.release() }

// release returns the memory. It may be called again.
func (m *receipt) release() {
	m.conn.mu.Lock()
	cost := m.conn.removeLocked(m.unsent)
	m.conn.mu.Unlock()
	cost.release()
}

func (cc *clientConn) removeLocked(u *unsent) messageCost {
	if !u.listed {
		return messageCost{}
	}
	if u.older != nil {
		u.older.newer = u.newer
	}
	if u.newer != nil {
		u.newer.older = u.older
	} else {
		cc.unsent = u.older
	}
	cost := u.messageCost
	*u = unsent{}
	return cost
}

// close returns the memory of all messages: gRPC does not free those of a connection that breaks.
func (cc *clientConn) close() {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	cc.closed = true
	for cc.unsent != nil {
		cost := cc.removeLocked(cc.unsent)
		cost.release()
	}
}

// oldMessage is a copy of the cost of a message that has been unsent for stalledSweeps.
type oldMessage struct {
	messageCost
	unmovable bool // its stream has ended, and moveToStreams has failed
}

// age is called once in each sweep. It returns the old messages that hold memory for calls or events.
func (cc *clientConn) age() (old []oldMessage) {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	for next := cc.unsent; next != nil; {
		u := next
		next = u.older
		u.sweeps++
		switch {
		case u.receipt != nil:
			u.weak = weak.Make(u.receipt)
			u.receipt = nil
		case u.weak.Value() == nil:
			cost := cc.removeLocked(u)
			cost.release()
		case u.sweeps <= stalledSweeps:
		case !u.ended():
			old = append(old, oldMessage{messageCost: u.messageCost})
		case !u.moveToStreams():
			old = append(old, oldMessage{messageCost: u.messageCost, unmovable: true})
		}
	}
	return old
}
