package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

const (
	// revisionsPerEntry is more than one raft entry can add to the revision: one on etcd, a batch of commands on Latchkey.
	revisionsPerEntry = 1 << 18
	// statusSkew is how many entries may be applied while a member collects the fields of its status.
	statusSkew = 64
)

// position is where a cluster stood at one moment. Zero fields are unknown.
type position struct {
	cluster  uint64
	revision int64
	index    uint64 // raft term
}

// discontinuity says why now cannot be a later position in the history that had reached last and revision seen, or "" if
// it can. A restore keeps the cluster id on etcd, but starts a new raft log, and either loses revisions or skips some.
func discontinuity(last position, seen int64, now position) string {
	switch {
	case last.cluster != 0 && now.cluster != 0 && now.cluster != last.cluster:
		return fmt.Sprintf("the cluster id changed from %x to %x", last.cluster, now.cluster)
	case now.revision == 0 || now.index == 0:
		return ""
	case now.revision < seen:
		return fmt.Sprintf("the revision went back from %d to %d", seen, now.revision)
	case now.index < last.index:
		return fmt.Sprintf("the raft index went back from %d to %d", last.index, now.index)
	case last.index != 0 && uint64(max(0, now.revision-last.revision))/revisionsPerEntry > now.index-last.index+statusSkew:
		return fmt.Sprintf("the revision jumped from %d to %d", last.revision, now.revision)
	}
	return ""
}

// identity is a transport that notices when the cluster behind the endpoints is re-created or restored.
//
// Invariant: a request or stream that requires a leader is sent on a new connection only after check has compared the
// member with what the client knows. So sessions and watches of the old cluster end before any result of the new one is
// returned. gRPC may move a request to a new connection by itself, if the old one broke before it was sent; then the check
// precedes the response. The monitor repeats the check, for proxies that keep their connections open.
type identity struct {
	transport
	core  *core
	epoch atomic.Uint64 // changes noticed so far; written with mu held

	mu         sync.Mutex // protects what follows
	last       position   // at the last check
	advertised []string   // the voting members' client URLs at the last check
}

// Epoch counts how often the client has found its cluster re-created or restored, see [ErrClusterChanged]. Revisions,
// leases and anything derived from them are comparable only within one epoch. It is a cheap, local call.
func (c *Client) Epoch() uint64 { return c.core.identity.epoch.Load() }

func (id *identity) unary(ctx context.Context, ep *endpoint, r request, resp proto.Message) (bool, error) {
	if !ep.verified() && (r.leader || ep.fallback) {
		if err := id.verify(ctx, ep, r); err != nil {
			return false, err
		}
	}
	if r.epoch != nil && *r.epoch != id.epoch.Load() {
		return false, status.Error(codes.FailedPrecondition, ErrClusterChanged.Error())
	}
	sent, err := id.transport.unary(ctx, ep, r, resp)
	if err == nil && r.leader && !ep.verified() {
		_ = id.verify(ctx, ep, r) // the request was executed in any case; if this fails, the next one checks again
	}
	return sent, err
}

func (id *identity) stream(ctx context.Context, ep *endpoint, desc *grpc.StreamDesc, method string) (grpc.ClientStream, error) {
	if !ep.fallback && !requiresLeader(ctx) {
		return id.transport.stream(ctx, ep, desc, method)
	}
	verify := func() error { return id.verify(ctx, ep, request{}) }
	if !ep.verified() {
		if err := verify(); err != nil {
			return nil, err
		}
	}
	s, err := id.transport.stream(ctx, ep, desc, method)
	if err != nil {
		return nil, err
	}
	return &verifiedStream{ClientStream: s, ep: ep, verify: verify}, nil
}

// verifiedStream holds back its first message until the connection is verified.
type verifiedStream struct {
	grpc.ClientStream
	ep     *endpoint
	verify func() error // nil after the first message
}

func (s *verifiedStream) RecvMsg(m any) error {
	err, verify := s.ClientStream.RecvMsg(m), s.verify
	if s.verify = nil; err == nil && verify != nil && !s.ep.verified() {
		return verify()
	}
	return err
}

// verify checks the endpoint on behalf of r, once for all callers that arrive together.
func (id *identity) verify(ctx context.Context, ep *endpoint, r request) error {
	if r.limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.limit)
		defer cancel()
	}
	select {
	case ep.verifying <- struct{}{}:
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
	defer func() { <-ep.verifying }()
	if ep.verified() {
		return nil
	}
	err := id.check(ctx, ep)
	if refusal(err) && !ep.fallback {
		return nil // the request may be one that is allowed, such as a login; otherwise its own error says more
	}
	return err
}

// refusal reports whether err is a member's final answer, as opposed to a failure to get one.
func refusal(err error) bool {
	if err == nil {
		return false
	}
	st := status.Convert(err)
	what, kind := fateOf(st.Code(), st.Message())
	return what == refused && !errors.Is(kind, ErrOverloaded)
}

// check compares the member at ep with what the client knows, and ends the epoch if its history is another one. Errors
// are gRPC's.
func (id *identity) check(ctx context.Context, ep *endpoint) error {
	for {
		dials := ep.dials.Load()
		id.mu.Lock()
		epoch, last, seen := id.epoch.Load(), id.last, id.core.seen.Load()
		id.mu.Unlock()

		now, advertised, err := id.observe(ctx, ep)
		if code := status.Code(err); (code == codes.Unimplemented || code == codes.PermissionDenied) && !ep.fallback {
			ep.verifiedDials.Store(dials) // this server cannot be checked
		}
		if err != nil {
			return err
		}
		if ep.fallback && now.cluster != last.cluster {
			return status.Errorf(codes.Unavailable, "the advertised URL leads to cluster %x, not %x", now.cluster, last.cluster)
		}
		if id.record(ep, epoch, now, advertised, discontinuity(last, seen, now)) {
			ep.verifiedDials.Store(dials)
			return nil
		}
	}
}

// observe returns a position of the cluster that is not older than the call, and the voting members' client URLs.
func (id *identity) observe(ctx context.Context, ep *endpoint) (now position, advertised []string, err error) {
	ctx = metadata.AppendToOutgoingContext(ctx, latchkeyv1.Probe, "true")
	var list pb.MemberListResponse
	r := request{method: methodMembers.full, body: &pb.MemberListRequest{Linearizable: true}, leader: true}
	if _, err := id.transport.unary(ctx, ep, r, &list); err != nil {
		return now, nil, err
	}
	for _, m := range list.Members {
		if !m.IsLearner {
			advertised = append(advertised, m.ClientURLs...)
		}
	}
	now.cluster = list.GetHeader().GetClusterId()
	var st pb.StatusResponse
	if _, err := id.transport.unary(ctx, ep, request{method: methodStatus.full, body: &pb.StatusRequest{}}, &st); err != nil && !refusal(err) {
		return now, nil, err
	}
	// The status is recent only if the same member has just served a linearizable read. A gRPC proxy may have asked
	// another one, and etcd 3.4 ignores the Linearizable field.
	if st.GetHeader().GetMemberId() == list.GetHeader().GetMemberId() && !strings.HasPrefix(st.Version, "3.4.") {
		now.revision, now.index = st.GetHeader().GetRevision(), st.RaftIndex
	}
	return now, advertised, nil
}

// record stores what a check of one endpoint has found, and ends the epoch if there is a reason. It returns false, and does nothing, if
// another check has ended the epoch meanwhile.
func (id *identity) record(at *endpoint, epoch uint64, now position, advertised []string, reason string) bool {
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.epoch.Load() != epoch {
		return false
	}
	id.advertised = advertised
	if reason == "" {
		if now.index >= id.last.index {
			id.last = now
		}
		return true
	}
	id.last = now
	co := id.core
	co.log.Warn("the cluster was re-created or restored; ending sessions and watches", "reason", reason)
	for _, ep := range co.pool.all() {
		if ep != at {
			ep.dials.Add(1) // it may still lead to the old cluster
		}
	}
	co.seen.Store(now.revision)
	co.guide.restart()
	id.epoch.Add(1) // before the watches end: a watch that begins after that sees the new epoch
	co.renewer.EndAll(ErrClusterChanged, errors.New(reason))
	for _, h := range co.watches {
		h.EndEpoch(&Error{Op: methodWatch.name, Kind: ErrClusterChanged, Message: reason})
	}
	return true
}

// fallbacks returns the advertised URLs that may be used when the configured endpoints fail.
func (id *identity) fallbacks() []string {
	cfg := id.core.cfg
	if cfg.DisableFallback || cfg.Dialer != nil {
		return nil
	}
	configured := id.core.pool.names()
	id.mu.Lock()
	defer id.mu.Unlock()
	return usableFallbacks(id.advertised, configured, cfg.TLS)
}
