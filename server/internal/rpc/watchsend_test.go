package rpc

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// valueCopies is a transport that notes where in memory its messages have a value.
type valueCopies struct {
	grpc.ServerStream
	value    []byte
	messages map[*byte]int // by the value's first byte
}

func (c *valueCopies) SendMsg(m any) error {
	buffers, err := admission.Codec().Marshal(m)
	for _, b := range buffers {
		data := b.ReadOnlyData()
		if i := bytes.Index(data, c.value); i >= 0 {
			c.messages[&data[i]]++
		}
	}
	return err
}

func TestWatchersShareTheBytesOfAnEvent(t *testing.T) {
	const streams, watchers = 3, 5
	for _, c := range []struct{ events, valueBytes, copies int }{
		{events: 1, valueBytes: 100, copies: 1},
		{events: 1, valueBytes: 10_000, copies: 1},
		{events: 3, valueBytes: 10_000, copies: 1},
		{events: 3, valueBytes: 100, copies: streams}, // each stream joins them in one buffer
	} {
		t.Run(fmt.Sprintf("%d of %d bytes", c.events, c.valueBytes), func(t *testing.T) {
			m := startWatch(t, WatchConfig{})
			var open []*watch.Stream
			for range streams {
				stream := m.hub.NewStream()
				t.Cleanup(stream.Close)
				for range watchers {
					_, _, err := stream.Create(watch.Request{Range: watch.Range{Start: "a"}})
					require.NoError(t, err)
				}
				open = append(open, stream)
			}
			value := strings.Repeat("v", c.valueBytes)
			m.put("a", value)
			for range c.events - 1 {
				m.put("a", "later")
			}
			to := &valueCopies{value: []byte(value), messages: make(map[*byte]int)}
			for _, stream := range open {
				<-stream.Ready()
				_, err := stream.Step(&watchSink{rpc: to, backend: m, rights: new(watchRights)})
				require.NoError(t, err)
			}
			require.Len(t, to.messages, c.copies)
			for _, n := range to.messages {
				require.Equal(t, streams*watchers/c.copies, n)
			}
		})
	}
}
