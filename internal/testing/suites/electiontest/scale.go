package electiontest

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// Joining reads a few dozen keys, however many candidates wait, and no call reads data that is stored beside the name. A
// restart finds its predecessor anywhere in the queue, and a priority holds.
func testCostOfJoining(t *testing.T, h *harness) {
	var read atomic.Int64
	c := h.NewClient(conformance.Intercept(func(_ context.Context, _, reply any, send func() error) error {
		err := send()
		read.Add(int64(proto.Size(reply.(proto.Message))))
		return err
	}))
	const data = 200_000
	for _, key := range []string{"job.orders/1", "job.queue", "job.zone"} {
		h.Put(key, string(make([]byte, data)))
	}
	first := h.campaign(election.New[string](c, "job"), "first")
	n := 1
	join := func(opts ...election.Option) *conformance.Task[*leadership] {
		e := election.New[string](c, "job", append(opts, election.WithSession(h.NewSession(c)))...)
		n++
		return conformance.Start(h.Env, func() (*leadership, error) { return e.Campaign(h.Ctx, "waiter") })
	}
	candidates := 400
	if bubble.Contains(t) {
		candidates = 150 // saves CPU time in the default run
	}
	for n < candidates {
		join(election.WithIdentity(fmt.Sprint(n)))
	}
	h.AwaitKeys("job/", n)
	each := read.Load() / int64(n)
	require.Less(t, each, int64(50*(100+len(h.Namespace))), "bytes that each candidate has read")
	before := read.Load()
	_, err := election.New[string](c, "job").Leader(h.Ctx)
	require.NoError(t, err)
	require.Less(t, read.Load()-before, int64(data))

	former := join(election.WithIdentity("last"), election.WithPriority(1))
	h.AwaitKeys("job/", n)
	restarted := join(election.WithIdentity("last"), election.WithPriority(1))
	require.Equal(t, election.ErrDeleted, h.lostReason(former.MustFail()))
	h.resign(first)
	restarted.MustSucceed()
}
