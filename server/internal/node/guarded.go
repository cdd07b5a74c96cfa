package node

import (
	"go.etcd.io/raft/v3/raftpb"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Guard follows the cluster's identity through a node: see identity.Guard.
type Guard interface {
	Logged([]*raftpb.Entry) error
	Applying([]state.Command) error
	Sign([]*raftpb.Message)
}

// WithGuard returns a Config that shows g what the node writes, applies and sends.
func (c Config) WithGuard(g Guard) Config {
	apply, fail := c.Apply, c.Hooks.Fail
	var failed error // protected by the applier's mutex; nothing is applied after it
	c.WAL, c.Transport = guardedWAL{c.WAL, g}, guardedTransport{c.Transport, g}
	c.Apply = func(m *state.Machine, e *replica.Entry, commands []state.Command) []state.Result {
		if failed == nil {
			if failed = g.Applying(commands); failed == nil {
				return apply(m, e, commands)
			}
			fail(failed)
		}
		return slices.Repeat([]state.Result{{Err: rpcresult.ErrStopped}}, len(commands))
	}
	return c
}

type guardedWAL struct {
	WAL
	guard Guard
}

func (w guardedWAL) Append(b wal.Batch, sync bool) error {
	if err := w.WAL.Append(b, sync); err != nil {
		return err
	}
	return w.guard.Logged(b.Entries)
}

type guardedTransport struct {
	Transport
	guard Guard
}

func (t guardedTransport) Send(ms []*raftpb.Message) {
	t.guard.Sign(ms)
	t.Transport.Send(ms)
}
