package compatibility_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file has the cases of runBatches that observe a client's requests.

func (r *batchRig) clientWith(opt grpc.DialOption) *client.Client {
	config := r.config
	config.DialOptions = []grpc.DialOption{opt}
	c, err := client.New(config)
	require.NoError(r, err)
	r.Cleanup(func() { _ = c.Close() })
	return c
}

// cancelLeavesOtherJobs has more jobs than Cancel cancels one by one, each beside a job of no batch.
func cancelLeavesOtherJobs(r *batchRig) {
	const jobs = 80
	const marker = "of-no-batch"
	var others []queue.ID
	require.NoError(r, r.set.Create(r.ctx, batchID, "data", func(b *batch.Batch) error {
		for i := range jobs {
			delay := queue.Delay(time.Duration(i%2) * time.Hour)
			id, err := r.jobs.Enqueue(r.ctx, i, delay, queue.Header("kind", marker))
			require.NoError(r, err)
			others = append(others, id)
			require.NoError(r, batch.Add(r.ctx, b, r.jobs, fmt.Sprint(i), i, delay))
		}
		return nil
	}))

	spied, hasReadOthers := r.clientThatLooksFor(marker)
	set, err := batch.OpenExisting(r.ctx, spied, batchSet)
	require.NoError(r, err)
	require.NoError(r, set.Cancel(r.ctx, batchID))
	require.False(r, hasReadOthers.Load(), "Cancel has read other jobs")

	q, err := queue.Open[int](r.ctx, spied, r.jobs.Name())
	require.NoError(r, err)
	var left []queue.ID
	for _, info := range collectAll(r.T, q.Items(r.ctx, queue.Filter{})) {
		left = append(left, info.ID)
	}
	require.ElementsMatch(r, others, left)
	require.True(r, hasReadOthers.Load(), "a listing reads them")
	r.follow()
	r.requireFollowUp("failure: 0 succeeded, 80 failed")
}

// clientThatLooksFor returns another client, and whether one of its responses has contained text.
func (r *batchRig) clientThatLooksFor(text string) (c *client.Client, found *atomic.Bool) {
	found = new(atomic.Bool)
	look := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if strings.Contains(fmt.Sprint(reply), text) {
			found.Store(true)
		}
		return err
	}
	return r.clientWith(grpc.WithChainUnaryInterceptor(look)), found
}

// idleSetNoticesABatch starts each batch while Run watches: first in a set without a batch, then beside an ended one.
func idleSetNoticesABatch(r *batchRig) {
	spied, watching := r.clientThatReportsWatches(layout.BatchPrefix(batchSet) + layout.BatchOpen)
	var err error
	r.set, err = batch.Open[string](r.ctx, spied, batchSet)
	require.NoError(r, err)
	r.jobs, err = queue.Open[int](r.ctx, spied, r.jobs.Name())
	require.NoError(r, err)
	r.work(func(context.Context, *queue.Job[int]) error { return nil })
	r.follow()
	for _, id := range []string{"first", batchID} {
		select {
		case <-watching:
		case <-r.ctx.Done():
			r.Fatalf("Run does not watch the idle set before batch %q", id)
		}
		r.start(id, numberedJobs(2))
		r.await("the follow-up", func() bool { return len(r.keys("followed/"+id)) > 0 })
	}
	r.requireFollowUp("success: 2 succeeded, 0 failed")
}

// clientThatReportsWatches returns another client, which signals when it starts to watch key.
func (r *batchRig) clientThatReportsWatches(key string) (c *client.Client, watching <-chan struct{}) {
	started := make(chan struct{}, 1)
	spy := func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
		open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		stream, err := open(ctx, desc, cc, method, opts...)
		if err != nil {
			return nil, err
		}
		return watchSpy{ClientStream: stream, key: r.config.Namespace + key, started: started}, nil
	}
	return r.clientWith(grpc.WithChainStreamInterceptor(spy)), started
}

// watchSpy is a stream that signals each request for a watch of key.
type watchSpy struct {
	grpc.ClientStream
	key     string
	started chan<- struct{}
}

func (s watchSpy) SendMsg(m any) error {
	req, _ := m.(*pb.WatchRequest)
	if string(req.GetCreateRequest().GetKey()) == s.key {
		select {
		case s.started <- struct{}{}:
		default:
		}
	}
	return s.ClientStream.SendMsg(m)
}
