package agent

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/assert"
)

const (
	// messageSizeMax is above all that a client or agent may write at once.
	messageSizeMax = 16 << 20
	// bufferedMessages is more than any test sends at once, so a peer reads as fast as the other side writes.
	bufferedMessages = 1 << 14
)

// frame has the fields of orders and notices that the tests use. docs/internals/stream.md explains them.
type frame struct {
	Do      string          `json:"do,omitzero"`
	Event   string          `json:"event,omitzero"`
	N       int64           `json:"n,omitzero"`
	Name    string          `json:"name,omitzero"`
	Bytes   int             `json:"bytes,omitzero"`
	Valid   int64           `json:"valid,omitzero"`
	Ends    int64           `json:"ends,omitzero"`
	Receipt string          `json:"receipt,omitzero"`
	Token   int64           `json:"token,omitzero"`
	Work    int64           `json:"work,omitzero"`
	Item    json.RawMessage `json:"item,omitzero"`
	Cause   string          `json:"cause,omitzero"`
	Status  int             `json:"status,omitzero"`
	Body    json.RawMessage `json:"body,omitzero"`
}

// isUpkeep reports whether an order concerns only the stream itself.
func (f frame) isUpkeep() bool { return f.Do == "ping" || f.Do == "ack" }

// isVerdict reports whether an order ends a hold or withdraws a call.
func (f frame) isVerdict() bool { return f.Do == "complete" || f.Do == "fail" || f.Do == "release" }

// isCall reports whether an order has a number of its own, and so gets a done. Only such orders have a name.
func (f frame) isCall() bool { return f.Do != "" && f.Name != "" }

// message is a message of a stream.
type message struct {
	kind   websocket.MessageType
	data   []byte
	frames []frame // none in a piece
}

func (m message) has(match func(frame) bool) bool { return slices.ContainsFunc(m.frames, match) }

// peer is the test's end of a stream.
type peer struct {
	ctx      context.Context
	conn     *websocket.Conn
	messages <-chan message // closed after the connection has ended
	reading  sync.WaitGroup
}

func newPeer(ctx context.Context, t testing.TB, conn *websocket.Conn) *peer {
	messages := make(chan message, bufferedMessages)
	p := &peer{ctx: ctx, conn: conn, messages: messages}
	conn.SetReadLimit(messageSizeMax)
	p.reading.Go(func() {
		defer close(messages)
		for {
			kind, data, err := conn.Read(ctx)
			if err != nil {
				return
			}
			m := message{kind: kind, data: data}
			if kind == websocket.MessageText {
				assert.NoError(t, json.Unmarshal(data, &m.frames), "%s", data)
			}
			messages <- m
		}
	})
	return p
}

// forward ignores errors, because the reader notices a broken connection.
func (p *peer) forward(messages ...message) {
	for _, m := range messages {
		_ = p.conn.Write(p.ctx, m.kind, m.data)
	}
}

// send writes the frames as one message.
func (p *peer) send(frames ...frame) {
	data, err := json.Marshal(frames)
	if err != nil {
		panic(err)
	}
	p.forward(message{kind: websocket.MessageText, data: data})
}

// cut breaks the connection, without a closing handshake.
func (p *peer) cut() {
	_ = p.conn.CloseNow()
	p.reading.Wait()
}

// serveUntilTheTestEnds returns the URL of a handler. Unlike an httptest.Server, it also ends the handlers of streams, and
// waits for them.
func serveUntilTheTestEnds(t testing.TB, handle http.HandlerFunc) string {
	var serving sync.WaitGroup
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serving.Add(1)
		defer serving.Done()
		handle(w, r.WithContext(t.Context()))
	}))
	t.Cleanup(func() {
		server.Close()
		serving.Wait()
	})
	return server.URL
}

// acceptStreams returns a URL at which each stream is passed to serve, and is cut when that returns.
func acceptStreams(t testing.TB, serve func(caller *peer)) string {
	return serveUntilTheTestEnds(t, func(w http.ResponseWriter, r *http.Request) { acceptStream(t, w, r, serve) })
}

func acceptStream(t testing.TB, w http.ResponseWriter, r *http.Request, serve func(caller *peer)) {
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		t.Logf("accept a stream: %v", err)
		return
	}
	caller := newPeer(r.Context(), t, conn)
	defer caller.cut()
	serve(caller)
}

// relayStreams is acceptStreams with a stream to an agent for each caller. The relay must forward messages unchanged or not
// at all, because both sides count their bytes.
func relayStreams(t testing.TB, agentURL string, relay func(caller, agent *peer)) string {
	return serveUntilTheTestEnds(t, func(w http.ResponseWriter, r *http.Request) {
		header := http.Header{"Latchkey-Caller": r.Header.Values("Latchkey-Caller")}
		conn, _, err := websocket.Dial(r.Context(), agentURL+r.RequestURI, &websocket.DialOptions{HTTPHeader: header}) //nolint:bodyclose // Dial closes it
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		agent := newPeer(r.Context(), t, conn)
		defer agent.cut()
		acceptStream(t, w, r, func(caller *peer) { relay(caller, agent) })
	})
}

// pump passes the messages of each side to a function, until one side has ended and all of its messages are handled.
func pump(caller, agent *peer, onOrders, onNotices func(message)) {
	var pumping sync.WaitGroup
	defer pumping.Wait()
	run := func(from, to *peer, handle func(message)) {
		defer to.cut()
		for m := range from.messages {
			handle(m)
		}
	}
	pumping.Go(func() { run(caller, agent, onOrders) })
	run(agent, caller, onNotices)
}
