package outbox_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestAUniqueKeyThatIsFreedDuringARoundIsNoError(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.PostgreSQL)
	b := r.queue("mail")
	holder, err := b.jobs.Enqueue(r.ctx, []byte("holder"), queue.Unique("key"))
	require.NoError(r, err)
	b.commit("row", queue.Unique("key"))

	free := sync.OnceFunc(func() { assert.NoError(r, b.jobs.Cancel(r.ctx, holder)) })
	intercept := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if txn, ok := req.(*pb.TxnRequest); ok && strings.Contains(txn.String(), "outbox/") {
			free()
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	relay := r.withClient(grpc.WithChainUnaryInterceptor(intercept))
	relay.start(relay.queue("mail").Run)
	r.awaitWaiting(0)
	r.requireStored(b, "row")
	require.NotContains(r, relay.hooks.troubles.all(), hooks.Failed)
	require.Empty(r, relay.hooks.drops.all())
}
