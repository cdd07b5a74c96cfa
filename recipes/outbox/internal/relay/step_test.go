package relay_test

import (
	"context"
	"errors"
	"net"
	"path"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
)

var errInjected = errors.New("injected failure")

// A probe is called at each point of a relay's work, such as "before Delete" or "after Commit". Its error fails the step.
// After the step, that is a lost response.
type probe func(point string) error

// probeKey finds a relay's probe in its context.
type probeKey struct{}

// step runs a statement or a request between two calls of ctx's probe.
func step(ctx context.Context, name string, run func() error) error {
	reach, _ := ctx.Value(probeKey{}).(probe)
	if reach == nil {
		return run()
	}
	if err := reach("before " + name); err != nil {
		return err
	}
	if err := run(); err != nil {
		return err
	}
	return reach("after " + name)
}

// requestStep makes a step of each request to the cluster. The one that stores the receipt has the name Commit.
func requestStep(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	name := path.Base(method)
	if txn, ok := req.(*pb.TxnRequest); ok && slices.ContainsFunc(txn.GetSuccess(), putsReceipt) {
		name = "Commit"
	}
	err := step(ctx, name, func() error { return invoke(ctx, method, req, reply, cc, opts...) })
	if errors.Is(err, errInjected) {
		markSent(opts)
	}
	return err
}

// markSent makes a request look lost on its way. The client would repeat an unsent request, and the relay see no failure.
func markSent(opts []grpc.CallOption) {
	for _, opt := range opts {
		if p, ok := opt.(grpc.PeerCallOption); ok {
			p.PeerAddr.Addr = &net.TCPAddr{}
		}
	}
}

func putsReceipt(op *pb.RequestOp) bool {
	key := string(op.GetRequestPut().GetKey())
	return strings.HasPrefix(key, layout.OutboxRoot) && !strings.HasSuffix(key, layout.OutboxHome(""))
}

// steppedTable makes a step of each statement.
type steppedTable struct{ table *memoryTable }

func (s steppedTable) Poll(ctx context.Context) (origin table.Origin, err error) {
	bubble.Sleep(time.Millisecond) // so that a relay that never pauses cannot stop the clock
	err = step(ctx, "Poll", func() error {
		origin, err = s.table.Poll(ctx)
		return err
	})
	return origin, err
}

func (s steppedTable) Homes(ctx context.Context) (homes []string, err error) {
	err = step(ctx, "Homes", func() error {
		homes, err = s.table.Homes(ctx)
		return err
	})
	return homes, err
}

func (s steppedTable) CreateHome(ctx context.Context, home string) error {
	return step(ctx, "CreateHome", func() error { return s.table.CreateHome(ctx, home) })
}

func (s steppedTable) Remedies() table.Remedies { return s.table.Remedies() }

func (s steppedTable) Oldest(ctx context.Context, source string, rowsMax, bytesMax int) (rows []table.Row, err error) {
	err = step(ctx, "Oldest", func() error {
		rows, err = s.table.Oldest(ctx, source, rowsMax, bytesMax)
		return err
	})
	return rows, err
}

func (s steppedTable) Delete(ctx context.Context, ids []string) error {
	return step(ctx, "Delete", func() error { return s.table.Delete(ctx, ids) })
}

func (s steppedTable) Refuse(ctx context.Context, id, reason string) error {
	return step(ctx, "Refuse", func() error { return s.table.Refuse(ctx, id, reason) })
}
