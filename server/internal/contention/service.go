package contention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

const (
	// sessionTTL is the time to live, in seconds, of a lease that the server makes for a caller without one; as in etcd.
	sessionTTL = 60
	// renewInterval is how often such a lease is renewed while the call waits.
	renewInterval = sessionTTL * time.Second / 3
	// cleanUpTimeout bounds the removal of what a failed call put into the store, and how long it is waited for what
	// that is.
	cleanUpTimeout = 5 * time.Second
)

// Errors with etcd's texts, where etcd has one. It gives no code to them.
var (
	errLockExpired     = status.Error(codes.Unknown, "mutex: session is expired")
	errCampaignExpired = status.Error(codes.Unknown, "election: session is expired")
	errNotLeader       = status.Error(codes.Unknown, "election: not leader")
	errNoLeader        = status.Error(codes.Unknown, "election: no leader")
	errNoLeaderKey     = status.Error(codes.Unknown, `"leader" field must be provided`)
)

// KV reads and writes keys, and grants and revokes leases, as the caller of the context may.
type KV interface {
	Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error)
	Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error)
	LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error)
	LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error)
}

// Access tells what the caller of a context may do.
type Access interface {
	// WatchAccess returns an error if the caller's token is revoked, or it may not read key. Otherwise it returns a
	// channel that is closed when that may have changed.
	WatchAccess(ctx context.Context, key []byte) (changed <-chan struct{}, err error)
	// AsMember returns a context whose calls have the member's own permissions instead of the caller's.
	AsMember(ctx context.Context) context.Context
	// AdmitWatches counts n watches as the caller's until release is called, or returns the status that refuses them.
	AdmitWatches(ctx context.Context, n int) (release func(), err error)
}

// Renewer gives a lease its full time to live again. state.ErrLeaseNotFound: it has ended.
type Renewer interface {
	Renew(ctx context.Context, id int64) (ttl int64, err error)
}

// Member is the member that serves the calls.
type Member interface {
	Hub() *watch.Hub
	// FillHeader sets the cluster id, member id and term of a response header.
	FillHeader(h *pb.ResponseHeader)
	// Leaderless returns a channel that is closed once this member has known no leader for long.
	Leaderless() <-chan struct{}
	// Stopping returns a channel that is closed when the member begins to stop.
	Stopping() <-chan struct{}
}

// Service is both the lock and the election service. All named fields are required.
type Service struct {
	KV      KV
	Access  Access
	Renewer Renewer
	Member  Member
	Logger  *slog.Logger

	v3lockpb.UnsafeLockServer
	v3electionpb.UnsafeElectionServer
}

// contender is one call's place in the line for a name.
type contender struct {
	lease  int64
	own    bool   // the lease was made for this call
	prefix []byte // "<name>/"
	key    []byte
	rev    int64 // at which the key was created; 0 while it is not known to exist
	made   bool  // the key was made by this call
	value  []byte
}

// prefixOf returns what the keys of all contenders for a name begin with.
func prefixOf(name []byte) []byte { return fmt.Appendf(nil, "%s/", name) }

// contend gets a lease for the caller if it has none.
func (s *Service) contend(ctx context.Context, name []byte, lease int64) (*contender, error) {
	p := &contender{lease: lease, prefix: prefixOf(name)}
	if lease == 0 {
		lasting, done := outlast(ctx)
		defer done()
		granted, err := s.KV.LeaseGrant(lasting, &pb.LeaseGrantRequest{TTL: sessionTTL})
		if err != nil {
			return nil, plain(err)
		}
		p.lease, p.own = granted.ID, true
	}
	p.key = fmt.Appendf(nil, "%s%x", p.prefix, p.lease)
	return p, nil
}

// enter puts the contender at the end of the line, unless it stands there already, and reports whether it is the first.
func (s *Service) enter(ctx context.Context, p *contender, value []byte) (first bool, h *pb.ResponseHeader, err error) {
	front := rangeOp(firstOf(p.prefix))
	lasting, done := outlast(ctx)
	defer done()
	resp, err := s.txn(lasting, &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(p.key, 0)},
		Success: []*pb.RequestOp{putOp(&pb.PutRequest{Key: p.key, Value: value, Lease: p.lease}), front},
		Failure: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: p.key}), front},
	})
	if err != nil {
		return false, nil, err
	}
	p.rev, p.made, p.value = resp.Header.Revision, resp.Succeeded, value
	if !resp.Succeeded {
		own := resp.Responses[0].GetResponseRange().Kvs[0]
		p.rev, p.value = own.CreateRevision, own.Value
	}
	if ctx.Err() != nil {
		return false, nil, contextError(ctx)
	}
	owner := resp.Responses[1].GetResponseRange().Kvs
	return len(owner) == 0 || owner[0].CreateRevision == p.rev, resp.Header, nil
}

// outlast returns a context for a write that is to be undone if the caller leaves: what came of it has to be known for
// that, so the write has cleanUpTimeout more.
func outlast(ctx context.Context) (lasting context.Context, done func()) {
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cleanUpTimeout, cancel) })
	return lasting, func() {
		stop()
		cancel()
	}
}

// wait returns once the contender is the first, with the header of the answer that said so, or with expired once its
// key is gone.
func (s *Service) wait(ctx context.Context, p *contender, expired error) (*pb.ResponseHeader, error) {
	f := follower{member: s.Member, access: s.Access, prefix: p.prefix, noPut: true}
	if p.own {
		// One ticker for the whole wait: it goes on when the one in front gives up.
		f.renewals, f.renew = time.Tick(renewInterval), func() error { return s.renew(ctx, p, expired) }
	}
	for {
		resp, err := s.txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
			rangeOp(&pb.RangeRequest{Key: p.key, KeysOnly: true}),
			rangeOp(&pb.RangeRequest{
				Key: p.prefix, RangeEnd: endOf(p.prefix), MaxCreateRevision: p.rev - 1, Limit: 1, KeysOnly: true,
				SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND,
			}),
		}})
		if err != nil {
			return nil, err
		}
		own := resp.Responses[0].GetResponseRange().Kvs
		if len(own) == 0 || own[0].CreateRevision != p.rev {
			return nil, expired
		}
		inFront := resp.Responses[1].GetResponseRange().Kvs
		if len(inFront) == 0 {
			return resp.Header, nil
		}
		f.start = resp.Header.Revision + 1
		err = f.follow(ctx, []watch.Range{{Start: string(inFront[0].Key)}, {Start: string(p.key)}},
			func([]*mvccpb.Event, int64) (bool, error) { return true, nil })
		if err != nil {
			return nil, err
		}
	}
}

// renew keeps the lease that was made for the call. That it got no answer is no reason to give up: the key tells when
// it is too late.
func (s *Service) renew(ctx context.Context, p *contender, expired error) error {
	ctx, cancel := context.WithTimeout(ctx, renewInterval/2)
	defer cancel()
	if _, err := s.Renewer.Renew(ctx, p.lease); errors.Is(err, state.ErrLeaseNotFound) {
		return expired
	}
	return nil
}

// leave removes what the call put into the store, after it failed. It does so with the caller's permissions, because
// others may have attached keys to the lease. If that is refused, the member removes the call's key and nothing else.
// The caller may be gone, and its wish to be refused without a leader does not apply.
func (s *Service) leave(ctx context.Context, p *contender) {
	md, _ := metadata.FromIncomingContext(ctx) // a copy
	md.Delete(rpctypes.MetadataRequireLeaderKey)
	ctx = metadata.NewIncomingContext(context.WithoutCancel(ctx), md)
	ctx, cancel := context.WithTimeout(ctx, cleanUpTimeout)
	defer cancel()
	var err error
	switch {
	case p.own:
		_, err = s.KV.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: p.lease})
		if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
			err = nil
		}
	case p.made:
		err = s.deleteIf(ctx, p.key, createdAt(p.key, p.rev))
	}
	if p.made && denied(err) {
		err = s.deleteIf(s.Access.AsMember(ctx), p.key, createdAt(p.key, p.rev), attachedTo(p.key, p.lease))
	}
	if err != nil {
		s.Logger.Warn("cannot remove the key of a cancelled waiter; it expires with its lease", "lease", p.lease, "err", err)
	}
}

func (s *Service) deleteIf(ctx context.Context, key []byte, conditions ...*pb.Compare) error {
	_, err := s.KV.Txn(ctx, &pb.TxnRequest{Compare: conditions, Success: []*pb.RequestOp{deleteOp(key)}})
	return err
}

func (s *Service) txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	resp, err := s.KV.Txn(ctx, r)
	return resp, plain(err)
}

func (s *Service) read(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	resp, err := s.KV.Range(ctx, r)
	return resp, plain(err)
}

// plain gives etcd's errors the code that they have when they come out of its lock and election services: these are
// clients of their own server, and a client's errors have none. Clients match the pair.
func plain(err error) error {
	if e, ok := rpctypes.Error(err).(rpctypes.EtcdError); ok { //nolint:errorlint // it is the value itself, never wrapped
		return status.Error(codes.Unknown, e.Error())
	}
	return err
}

// firstOf asks for the first in the line below prefix.
func firstOf(prefix []byte) *pb.RangeRequest {
	return &pb.RangeRequest{
		Key: prefix, RangeEnd: endOf(prefix), Limit: 1,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND,
	}
}

// endOf is keyrange.PrefixEnd for the fields of a request.
func endOf(prefix []byte) []byte { return []byte(keyrange.PrefixEnd(string(prefix))) }

func createdAt(key []byte, rev int64) *pb.Compare {
	return &pb.Compare{
		Key: key, Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL,
		TargetUnion: &pb.Compare_CreateRevision{CreateRevision: rev},
	}
}

func attachedTo(key []byte, lease int64) *pb.Compare {
	return &pb.Compare{
		Key: key, Target: pb.Compare_LEASE, Result: pb.Compare_EQUAL,
		TargetUnion: &pb.Compare_Lease{Lease: lease},
	}
}

func putOp(r *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func deleteOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
}

// Refusal is the error of a call of these services that is refused, for want of rights, before they are asked.
func Refusal(err error) error {
	if denied(err) {
		return plain(err)
	}
	return err
}

// denied reports whether err has a code with which etcd refuses a login or a permission.
func denied(err error) bool {
	code := status.Code(err)
	return code == codes.PermissionDenied || code == codes.Unauthenticated || code == codes.InvalidArgument
}
