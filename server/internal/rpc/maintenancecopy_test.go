package rpc

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"

	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

// zeroSnapshots gives out snapshots of zeros, and counts those that are open.
type zeroSnapshots struct {
	Custodian
	open atomic.Int64
}

func (c *zeroSnapshots) Snapshot(context.Context) (rpcresult.Snapshot, error) {
	c.open.Add(1)
	return &zeroSnapshot{of: c}, nil
}

type zeroSnapshot struct {
	of     *zeroSnapshots
	closed atomic.Bool
}

func (*zeroSnapshot) Size() int64 { return 6 * snapshotStepBytes }

func (s *zeroSnapshot) Close() error {
	s.closed.Store(true)
	s.of.open.Add(-1)
	return nil
}

func (s *zeroSnapshot) WriteTo(w io.Writer) (n int64, err error) {
	for part := make([]byte, snapshotBlobBytes); n < s.Size() && err == nil; n += snapshotBlobBytes {
		if s.closed.Load() {
			return n, io.ErrClosedPipe
		}
		_, err = w.Write(part)
	}
	return n, err
}

type statusOnly struct{ Node }

func (statusOnly) Status() Status { return Status{} }

// pacedReader takes snapshotStepBytes in each step.
type pacedReader struct {
	grpc.ServerStream
	ctx  context.Context
	step time.Duration
}

func (r pacedReader) Context() context.Context { return r.ctx }

func (r pacedReader) Send(*pb.SnapshotResponse) error {
	backoff.Sleep(r.ctx, r.step/(snapshotStepBytes/snapshotBlobBytes))
	return r.ctx.Err()
}

func TestSlowSnapshotReaderIsCutOff(t *testing.T) {
	for name, c := range map[string]struct {
		step time.Duration
		want error
	}{
		"slow":      {snapshotStallTimeout - time.Second, nil},
		"trickling": {snapshotStallTimeout * 2, errSlowReader},
		"stalled":   {1000 * time.Hour, errSlowReader},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				custodian := new(zeroSnapshots)
				s := NewMaintenance(nil, statusOnly{}, custodian, nil, slog.New(slog.DiscardHandler))
				result := make(chan error)
				go func() { result <- s.Snapshot(nil, pacedReader{ctx: t.Context(), step: c.step}) }()
				time.Sleep(snapshotStallTimeout + time.Millisecond)
				require.Equal(t, c.want == nil, custodian.open.Load() == 1)
				require.Equal(t, c.want == nil, len(s.slots.taken) == 1)
				require.ErrorIs(t, <-result, c.want)
				require.Zero(t, custodian.open.Load())
				require.Empty(t, s.slots.taken)
			})
		})
	}
}

// Guarantee of server: Stalled snapshots.
func TestOnlyFastSnapshotReadersKeepTheirSlots(t *testing.T) {
	for name, c := range map[string]struct {
		step time.Duration
		want error
	}{
		"fast":    {snapshotYieldTimeout / 2, rpctypes.ErrGRPCRequestTooManyRequests},
		"slow":    {snapshotYieldTimeout * 2, nil},
		"stalled": {1000 * time.Hour, nil},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := NewMaintenance(nil, statusOnly{}, new(zeroSnapshots), nil, slog.New(slog.DiscardHandler))
				results := make(chan error)
				for range snapshotsMax {
					go func() { results <- s.Snapshot(nil, pacedReader{ctx: t.Context(), step: c.step}) }()
				}
				synctest.Wait()
				require.ErrorIs(t, s.Snapshot(nil, pacedReader{ctx: t.Context()}), c.want)
				cutOff := 0
				for range snapshotsMax {
					if <-results != nil {
						cutOff++
					}
				}
				require.Equal(t, map[string]int{"fast": 0, "slow": 1, "stalled": snapshotsMax}[name], cutOff)
				require.Empty(t, s.slots.taken)
			})
		})
	}
}
