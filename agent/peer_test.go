package agent

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// frame is an order.
type frame map[string]any

// received has the fields of all notices.
type received struct {
	N, Work, Valid, Ends, Bytes, Token int64
	Event, Receipt, Cause, Position    string
	Canceled, Broken                   bool
	Arrival                            arrival
	Status, Size                       int
	Item                               fields
	Body                               struct {
		fields
		IDs       []string
		Traceback string
	}
}

// peer is the caller of a stream. It pings every second and acknowledges what it reads, unless it is blocked.
type peer struct {
	t    *testing.T
	conn *websocket.Conn

	arrived      wakeup.Signal
	mu           sync.Mutex // protects what follows
	notices      []received // apart from pongs, promises, acks and later positions
	pong         received
	bytes        int64
	blocked      bool
	isSubscribed bool
	closed       error
	number       int64
}

func (s *sidecar) connect() *peer { return s.connectWith("") }

func (s *sidecar) connectWith(query string) *peer {
	options := &websocket.DialOptions{HTTPClient: s.http, HTTPHeader: http.Header{callerHeader: {"web-1/4711"}}}
	conn, _, err := websocket.Dial(s.t.Context(), "ws://localhost"+streamPath+query, options) //nolint:bodyclose // conn owns it
	require.NoError(s.t, err)
	synctest.Wait() // a write during the hijack can leave a bufconn with a read deadline that was removed
	conn.SetReadLimit(-1)
	p := &peer{t: s.t, conn: conn, arrived: wakeup.New()}
	s.t.Cleanup(p.disconnect)
	go p.read()
	p.ping()
	go func() {
		for backoff.Sleep(s.t.Context(), time.Second) {
			p.ping()
		}
	}()
	return p
}

func (p *peer) disconnect() {
	_ = p.conn.CloseNow()
	synctest.Wait()
}

func (p *peer) read() {
	var pieces []byte
	for {
		kind, data, err := p.conn.Read(p.t.Context())
		var frames []json.RawMessage
		if kind == websocket.MessageBinary {
			pieces = append(pieces, data...)
		} else if err == nil {
			err = json.Unmarshal(data, &frames)
		}
		p.mu.Lock()
		for _, text := range frames {
			var n received
			_ = json.Unmarshal(text, &n)
			if n.Size > 0 {
				_ = json.Unmarshal(pieces[len(pieces)-n.Size:], &n)
				pieces = nil
			}
			p.noteLocked(n)
		}
		before := p.bytes
		p.bytes += int64(len(data))
		isAckDue := !p.blocked && p.bytes/pieceBytes > before/pieceBytes
		p.closed = err
		p.mu.Unlock()
		p.arrived.Notify()
		if err != nil {
			return
		}
		if isAckDue {
			p.write(frame{"do": "ack", "bytes": before + int64(len(data))})
		}
	}
}

func (p *peer) noteLocked(n received) {
	switch n.Event {
	case eventPong, eventPromise:
		p.pong = n
	case eventAck, eventAlive:
	case eventPosition:
		if !p.isSubscribed {
			p.notices = append(p.notices, n)
		}
		p.isSubscribed = true
	default:
		p.notices = append(p.notices, n)
	}
}

// block stops or resumes the pings and acks.
func (p *peer) block(blocked bool) {
	p.mu.Lock()
	p.blocked = blocked
	bytes := p.bytes
	p.mu.Unlock()
	if !blocked {
		p.write(frame{"do": "ack", "bytes": bytes})
		p.ping()
	}
	synctest.Wait()
}

func (p *peer) ping() {
	p.mu.Lock()
	blocked := p.blocked
	p.mu.Unlock()
	if !blocked {
		p.write(frame{"do": "ping"})
	}
}

// write ignores a failure, which the reader notices too.
func (p *peer) write(f frame) {
	text := encode(f)
	if len(text) > pieceBytes {
		for piece := range slices.Chunk(text, pieceBytes) {
			_ = p.conn.Write(p.t.Context(), websocket.MessageBinary, piece)
		}
		text = encode(frame{"n": f["n"], "size": len(text)})
	}
	_ = p.conn.Write(p.t.Context(), websocket.MessageText, fmt.Appendf(nil, "[%s]", text))
}

// order sends a new order, whose further fields are names and values in turn, and returns its number.
func (p *peer) order(do, name string, more ...any) int64 {
	p.number++
	p.on(p.number, do, append(more, "name", name)...)
	return p.number
}

// on sends an order about a call or a delivery.
func (p *peer) on(n int64, do string, more ...any) {
	f := frame{"n": n, "do": do}
	for pair := range slices.Chunk(more, 2) {
		f[pair[0].(string)] = pair[1]
	}
	p.write(f)
}

func (p *peer) work(queue string, slots int, more ...any) int64 {
	return p.order("work", queue, append(more, "concurrency", slots, "slots", slots)...)
}

// call sends an order and expects its end.
func (p *peer) call(status int, do, name string, more ...any) received {
	p.t.Helper()
	return p.done(p.order(do, name, more...), status)
}

func (p *peer) done(n int64, status int) received {
	p.t.Helper()
	done := p.expect(eventDone)
	require.Equal(p.t, n, done.N)
	require.Equal(p.t, status, done.Status, done.Body.Detail)
	return done
}

// expect returns the next notice. It fails the test after an hour.
func (p *peer) expect(event string) received {
	p.t.Helper()
	timeout := time.After(time.Hour)
	for {
		p.mu.Lock()
		notices, closed := p.notices, p.closed
		p.notices = notices[min(1, len(notices)):]
		p.mu.Unlock()
		if len(notices) > 0 {
			require.Equal(p.t, event, notices[0].Event, "%.500v", fmt.Sprintf("%+v", notices[0]))
			return notices[0]
		}
		require.NoError(p.t, closed)
		select {
		case <-p.arrived:
		case <-timeout:
			require.FailNow(p.t, "no notice", event)
		}
	}
}

// started expects a delivery, and starts it.
func (p *peer) started() received {
	p.t.Helper()
	held := p.expect(eventHeld)
	p.on(held.N, "start")
	return held
}

// expectNothing lets d pass.
func (p *peer) expectNothing(d time.Duration) {
	p.t.Helper()
	backoff.Sleep(p.t.Context(), d)
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	require.Empty(p.t, p.notices)
}

// state returns the latest promise, the bytes that have arrived, and why the connection has ended.
func (p *peer) state() (valid time.Duration, bytes int64, closed error) {
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Duration(p.pong.Valid) * time.Millisecond, p.bytes, p.closed
}
