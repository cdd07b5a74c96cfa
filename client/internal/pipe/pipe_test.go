package pipe

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// open returns a pipe on stream whose server accepts many calls. The test's bubble waits for its goroutines.
func open(stream grpc.ClientStream) *Pipe {
	p := newPipe(Config{Go: func(f func()) bool { go f(); return true }, Slow: func() {}, SlowAfter: time.Second}, stream)
	p.max = 1000
	return p
}

// stuckStream is a stream that takes, as gRPC's, what comes while it has room, and then nothing until it is released.
type stuckStream struct {
	grpc.ClientStream
	room     *atomic.Int64
	released chan struct{}
}

func (s stuckStream) SendMsg(m any) error {
	if s.room.Load() > 0 {
		s.room.Add(-int64(proto.Size(m.(proto.Message))))
		return nil
	}
	<-s.released
	return errors.New("too late")
}

// TestPipeDirectNeverBlocks: a caller that sends does not count withdrawn requests as read.
func TestPipeDirectNeverBlocks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		stream := stuckStream{room: new(atomic.Int64), released: make(chan struct{})}
		stream.room.Store(64 << 10)
		p := open(stream)
		timer := time.AfterFunc(time.Second, func() { close(stream.released) })
		for range 10 {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
			start := time.Now()
			_, _, err := p.Do(ctx, Request{Body: &pb.PutRequest{Value: make([]byte, 20<<10)}}, new(pb.PutResponse))
			require.Error(t, err)
			require.Equal(t, 10*time.Millisecond, time.Since(start))
			cancel()
		}
		require.True(t, timer.Stop())
		close(stream.released)
	})
}

// TestPipeHungQueue: what waits for a member that reads nothing is bounded.
func TestPipeHungQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		stream := stuckStream{room: new(atomic.Int64), released: make(chan struct{})}
		defer close(stream.released)
		p := open(stream)
		ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		var wg sync.WaitGroup
		var declined atomic.Int32
		for range 200 {
			wg.Go(func() {
				r := Request{Body: &pb.PutRequest{Value: make([]byte, 50<<10)}}
				if taken, _, _ := p.Do(ctx, r, new(pb.PutResponse)); !taken {
					declined.Add(1)
				}
			})
		}
		wg.Wait()
		require.Positive(t, declined.Load())
		p.mu.Lock()
		defer p.mu.Unlock()
		// The sender may have taken a message meanwhile.
		require.Greater(t, p.queued, queueBytes-batchBytes-RequestBytesMax)
		require.LessOrEqual(t, p.queued, queueBytes+RequestBytesMax)
		require.Empty(t, p.calls)
	})
}
