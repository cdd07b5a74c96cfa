package queue_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/queuetest"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestQueue(t *testing.T) {
	t.Parallel()
	queuetest.Run(t, servertest.One(t).Endpoints())
}

// Storms over three members, whose leader is killed in between.
func TestStorms(t *testing.T) {
	t.Parallel()
	c := servertest.Three(t)
	down := -1
	queuetest.Storm(t, c.Endpoints(), testrun.Size(4, 50), func(seed int) {
		if down >= 0 {
			c.Restart(down)
			down = -1
		}
		if seed%10 == 2 {
			down = c.Leader()
			c.Kill(down)
		}
	})
}

// The caller's context is live, so the error must not look like its cancellation.
func TestEnqueueNamesTheEndOfItsSession(t *testing.T) {
	t.Parallel()
	cluster := servertest.One(t)
	session, err := cluster.Client().NewSession(t.Context())
	require.NoError(t, err)
	var armed atomic.Bool
	conf := conformance.Intercept(func(ctx context.Context, req, _ any, send func() error) error {
		err := send()
		if _, ok := req.(*pb.TxnRequest); !ok || !armed.CompareAndSwap(true, false) {
			return err
		}
		if err := session.Close(t.Context()); err != nil {
			return err
		}
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	})
	conf.Endpoints = cluster.Endpoints()
	c, err := client.New(conf)
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	q, err := queue.Open[string](t.Context(), c, "mail", queue.WithSession(session))
	require.NoError(t, err)
	_, err = q.Enqueue(t.Context(), "first")
	require.NoError(t, err)

	armed.Store(true)
	_, err = q.Enqueue(t.Context(), "second")
	require.ErrorIs(t, err, client.ErrUncertain)
	require.NotErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, session.Err())
}
