package client

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/renew"
	"github.com/latchkey-go/latchkey/client/internal/watchmux"
)

// This file connects the watch multiplexer and the lease renewer to the client's endpoints.

// stream is an open bidirectional RPC with typed messages.
type stream[Req, Resp any] struct {
	rpc   grpc.ClientStream
	co    *core
	ep    *conn.Endpoint
	close func()
}

// openStream opens a stream that ends with ctx. The caller must close it.
func openStream[Req, Resp any](ctx context.Context, co *core, ep *conn.Endpoint, desc *grpc.StreamDesc, m method) (stream[Req, Resp], error) {
	ctx, cancel := context.WithCancel(ctx)
	done := ep.TrackStream()
	s := stream[Req, Resp]{co: co, ep: ep, close: func() { cancel(); done() }}
	giveUp := time.AfterFunc(ep.OpenTimeout(), cancel)
	var err error
	s.rpc, err = co.transport.Stream(ctx, ep, desc, m.full)
	if !giveUp.Stop() && err == nil {
		err = context.DeadlineExceeded
	}
	if err != nil {
		s.Close()
	}
	return s, err
}

func (s stream[Req, Resp]) Send(req *Req) error { return s.rpc.SendMsg(req) }

func (s stream[Req, Resp]) Recv() (*Resp, error) {
	resp := new(Resp)
	if err := s.rpc.RecvMsg(resp); err != nil {
		return nil, err
	}
	s.ep.Heard()
	return resp, nil
}

func (s stream[Req, Resp]) Close() { s.close() }

// watchMux is a [watchmux.Mux] of events. It is an interface because every package that uses a [Client] compiles again
// the methods of each generic type that the fields of Client lead to.
type watchMux interface { //nolint:interfacebloat // it stands for one type, and is no abstraction
	Add(req watchmux.Request, outages bool) (*watchmux.Watch[Event], error)
	Start(w *watchmux.Watch[Event]) (from int64, responded bool)
	Take(w *watchmux.Watch[Event]) ([]watchmux.Batch[Event], error)
	Remove(w *watchmux.Watch[Event])

	AskProgress()
	NoProgress() string

	Moved()
	WakeForOutage()
	EndEpoch(err error)
}

// newWatchMux returns a multiplexer whose streams require a leader, or not.
func newWatchMux(co *core, leader bool) watchMux {
	return watchmux.New(watchmux.Config[Event]{
		Cluster: watchCluster{co, leader}, Context: co.ctx, Go: co.start, Logger: co.detached,
		Convert:  watchEvent,
		Revision: func(ev *Event) int64 { return int64(ev.KV.ModRevision) },
		Classify: func(c watchmux.Cancellation) error { return canceledError(c, &co.cfg) },
	})
}

type watchCluster struct {
	co     *core
	leader bool
}

func (c watchCluster) Pick(ctx context.Context) (watchmux.Member, error) {
	ep, err := c.co.pool.Pick(ctx)
	return watchMember{c.co, ep, c.leader}, err
}

func (c watchCluster) Pause(ctx context.Context, failures int) bool { return c.co.pause(ctx, failures) }
func (c watchCluster) Seen() int64                                  { return c.co.pool.Seen() }

type watchMember struct {
	co     *core
	ep     *conn.Endpoint
	leader bool
}

func (m watchMember) Name() string { return m.ep.Name() }
func (m watchMember) InUse() bool  { return m.co.pool.InUse() == m.ep }

func (m watchMember) Watch(ctx context.Context) (watchmux.Stream, error) {
	if m.leader {
		ctx = conn.RequireLeader(ctx)
	}
	ctx = metadata.AppendToOutgoingContext(ctx, latchkeyv1.SharedEvents, "true")
	s, err := openStream[pb.WatchRequest, pb.WatchResponse](ctx, m.co, m.ep, streamWatch, methodWatch)
	return watchStream{s}, err
}

func (m watchMember) Version(ctx context.Context) (string, error) {
	var resp pb.StatusResponse
	_, err := m.co.transport.Unary(conn.Probe(ctx), m.ep, conn.Request{Method: methodStatus.full, Body: &pb.StatusRequest{}}, &resp)
	if err == nil {
		return resp.Version, nil
	}
	if transient, refusal := m.Refusal(err); refusal != nil && !transient {
		return "", nil
	}
	return "", err
}

func (m watchMember) Refusal(err error) (transient bool, refusal error) {
	e := judge(methodWatch, m.ep.Name(), true, err)
	if what, _ := fateOf(e.Code, e.Message); what == refused && !errors.Is(e.Kind, ErrOverloaded) {
		return IsTransient(e), e
	}
	return false, nil
}

func (m watchMember) Leave(err error) {
	m.co.detached.Debug("watch stream ended", "endpoint", m.ep.Name(), "error", err)
	m.co.pool.Leave(m.ep)
}

type watchStream struct {
	stream[pb.WatchRequest, pb.WatchResponse]
}

func (s watchStream) Observe(resp *pb.WatchResponse) {
	s.co.pool.Saw(s.ep, max(resp.GetHeader().GetRevision(), resp.CompactRevision)) // a compaction may have no header revision
}

type renewCluster struct{ co *core }

func (c renewCluster) Pick(ctx context.Context) (renew.Member, error) {
	ep, err := c.co.pool.Pick(ctx)
	return renewMember{c.co, ep}, err
}

type renewMember struct {
	co *core
	ep *conn.Endpoint
}

func (m renewMember) KeepAlive(ctx context.Context) (renew.Stream, error) {
	s, err := openStream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse](conn.RequireLeader(ctx), m.co, m.ep, streamKeepAlive, methodKeepAlive)
	return renewStream{s}, err
}

func (m renewMember) Explain(err error) error {
	m.co.detached.Debug("lease renewal stream ended", "endpoint", m.ep.Name(), "error", err)
	return judge(methodKeepAlive, m.ep.Name(), true, err)
}

func (m renewMember) Leave() { m.co.pool.Leave(m.ep) }

type renewStream struct {
	stream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]
}

func (s renewStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	resp, err := s.stream.Recv()
	if err == nil {
		s.co.pool.Saw(s.ep, resp.GetHeader().GetRevision())
	}
	return resp, err
}
