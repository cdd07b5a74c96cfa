package agent

import (
	"bytes"
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync"

	"github.com/coder/websocket"

	"github.com/latchkey-go/latchkey/internal/wakeup"
)

const (
	// pieceBytes is the size of a large frame's pieces, and the distance between two acks.
	pieceBytes = 16 << 10
	// windowBytes is how much may be unacknowledged before bulk waits. It takes 50 ms at 10 Mbit/s, and fits into the
	// receive buffer of a process that does not read (guarantee "Slow links").
	windowBytes = 64 << 10
	// unwrittenBytesMax is how much may wait for the connection before the caller's orders wait too.
	unwrittenBytesMax = 1 << 20
)

// message is a WebSocket message that waits to be written. A text message lacks its closing bracket until then.
type message struct {
	kind websocket.MessageType
	data *bytes.Buffer
}

var textBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// outbox writes the notices of a stream in the order of the calls of put. Those that arise during a write form the next
// message. It is safe for concurrent use.
type outbox struct {
	filled     wakeup.Signal // waiting has grown
	emptied    wakeup.Signal // unwritten has fallen
	acked      wakeup.Signal
	windowTurn turns // of the sender that is next to put bulk
	piecesTurn turns // of the one large frame that is being sent

	mu             sync.Mutex // protects what follows
	waiting        []message
	unwritten      int
	sent, received int64 // the bytes that were put, and those that the caller has acknowledged
}

func newOutbox() *outbox {
	return &outbox{
		filled: wakeup.New(), emptied: wakeup.New(), acked: wakeup.New(),
		windowTurn: make(turns, 1), piecesTurn: make(turns, 1),
	}
}

// put adds a notice at once. b is nil, or was given by withRoom.
func (o *outbox) put(n notice, b bulk) {
	o.mu.Lock()
	defer o.mu.Unlock()
	separator := byte(',')
	if len(o.waiting) == 0 || o.waiting[len(o.waiting)-1].kind != websocket.MessageText {
		o.waiting = append(o.waiting, message{websocket.MessageText, textBuffers.Get().(*bytes.Buffer)})
		o.addedLocked(len("]"))
		separator = '['
	}
	text := o.waiting[len(o.waiting)-1].data
	before := text.Len()
	text.WriteByte(separator)
	writeNotice(text, &n, b)
	o.addedLocked(text.Len() - before)
}

func (o *outbox) putPiece(piece []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiting = append(o.waiting, message{websocket.MessageBinary, bytes.NewBuffer(piece)})
	o.addedLocked(len(piece))
}

func (o *outbox) addedLocked(n int) {
	o.sent += int64(n)
	o.unwritten += n
	o.filled.Notify()
}

// send adds a notice once the window has room for its bulk. It returns the cause if ctx ends first.
func (o *outbox) send(ctx context.Context, n notice, b bulk) error {
	return o.withRoom(ctx, b, func(rest bulk) { o.put(n, rest) })
}

// withRoom waits for room in the window, sends b ahead in pieces if it is large, and calls last with what the notice itself
// must have. If ctx ends first, it returns the cause instead.
func (o *outbox) withRoom(ctx context.Context, b bulk, last func(rest bulk)) error {
	if b == nil {
		last(nil)
		return nil
	}
	if len(b) <= pieceBytes {
		return o.inWindow(ctx, func() { last(b) })
	}
	if err := o.piecesTurn.take(ctx); err != nil {
		return err
	}
	defer o.piecesTurn.give()
	for piece := range slices.Chunk(b, pieceBytes) {
		if err := o.inWindow(ctx, func() { o.putPiece(piece) }); err != nil {
			return err
		}
	}
	last(bulkField("size", strconv.AppendInt(nil, int64(len(b)), 10)))
	return nil
}

func (o *outbox) inWindow(ctx context.Context, put func()) error {
	if err := o.windowTurn.take(ctx); err != nil {
		return err
	}
	defer o.windowTurn.give()
	for !o.hasRoom() {
		if !o.acked.Wait(ctx) {
			return context.Cause(ctx)
		}
	}
	put()
	return nil
}

func (o *outbox) hasRoom() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.sent-o.received < windowBytes
}

// acknowledge notes how many bytes the caller has received in all.
func (o *outbox) acknowledge(received int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.received = received
	o.acked.Notify()
}

// awaitWritten returns when little waits for the connection, or ctx ends. Only the stream's reader may call it.
func (o *outbox) awaitWritten(ctx context.Context) {
	for o.unwrittenBytes() > unwrittenBytesMax {
		if !o.emptied.Wait(ctx) {
			return
		}
	}
}

func (o *outbox) unwrittenBytes() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.unwritten
}

// write writes the messages until that fails or ctx ends. When finish is closed, it writes what is left and returns nil.
func (o *outbox) write(ctx context.Context, conn *websocket.Conn, finish <-chan struct{}) error {
	for {
		select {
		case <-o.filled:
			runtime.Gosched() // lets the deliveries that were woken together add their notices
			if err := o.writeWaiting(conn); err != nil {
				return err
			}
		case <-finish:
			return o.writeWaiting(conn)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// writeWaiting has no deadline, because a blocked caller keeps its jobs. The end of the connection ends it.
func (o *outbox) writeWaiting(conn *websocket.Conn) error {
	o.mu.Lock()
	messages := o.waiting
	o.waiting = nil
	o.mu.Unlock()
	written := 0
	for _, m := range messages {
		if m.kind == websocket.MessageText {
			m.data.WriteByte(']')
		}
		if err := conn.Write(context.Background(), m.kind, m.data.Bytes()); err != nil {
			return err
		}
		written += m.data.Len()
		if m.kind == websocket.MessageText && m.data.Cap() <= 2*windowBytes {
			m.data.Reset()
			textBuffers.Put(m.data)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.unwritten -= written
	o.emptied.Notify()
	return nil
}
