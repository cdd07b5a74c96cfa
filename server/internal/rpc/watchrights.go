package rpc

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// watchRights is who a stream's watchers belong to, and when to look at their rights again.
type watchRights struct {
	guard   *Guard          // nil permits everything
	stream  *watch.Stream   // whose watchers they are
	changed <-chan struct{} // closed when users or roles have changed since the rights were looked at
	id      auth.Identity   // the zero value while it is unknown
	// forbidden holds the watchers that are to be ended, and why: they are sent nothing more, whatever changes next.
	forbidden map[int64]error
	revoked   error // not nil once the owner's token is: nothing more is sent, and the stream is to be ended
}

// creating returns the context in which the stream creates a watcher. A simple token expires only for lack of use, so it
// stays valid for its open stream: etcd's clients add watchers to one stream, and cannot replace its token. A signed token
// must not have expired.
func (r *watchRights) creating(ctx context.Context) context.Context {
	if r.id.User == "" || !r.guard.tokens.Simple() {
		return ctx
	}
	_, _ = r.guard.identifyMetadata(ctx, r.guard.backend.Auth()) // a use, which keeps the token valid for other calls too
	return withCaller(ctx, r.id)
}

// permit tells whether the watcher may be created. ctx comes from creating.
func (r *watchRights) permit(ctx context.Context, c *pb.WatchCreateRequest) error {
	if r.guard == nil || !r.guard.enabled() {
		return nil
	}
	row, ok := auth.RowOf(pb.Watch_Watch_FullMethodName)
	if !ok {
		return state.ErrPermissionDenied
	}
	who, err := r.guard.admit(ctx, row, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: c}})
	if err == nil {
		r.id = who
	}
	return err
}

// still tells whether the owner of the stream may watch the range with the users and roles of a.
func (r *watchRights) still(a *state.Auth, rng watch.Range) error {
	need := state.Need{Right: state.RightRead, Key: []byte(rng.Start), End: []byte(rng.End)}
	return a.Check(callerOf(r.id, a), need, r.guard.backend)
}

// judge looks which watchers users and roles forbid as they are now.
func (r *watchRights) judge(ctx context.Context) {
	if r.guard == nil {
		return
	}
	r.changed = r.guard.backend.AuthChanged() // before looking, so that no change goes unseen
	a := r.guard.backend.Auth()
	if !a.Enabled() {
		return
	}
	if r.id.User == "" { // the stream is new, or older than the need of users
		if id, err := r.guard.identifyMetadata(ctx, a); err == nil {
			r.id = id
		}
	}
	if err := r.guard.checkRevoked(r.id, a); err != nil {
		r.revoked = err
		return
	}
	r.stream.Watchers(func(id int64, rng watch.Range) {
		if err := r.still(a, rng); err != nil {
			if r.forbidden == nil {
				r.forbidden = make(map[int64]error)
			}
			r.forbidden[id] = err
		}
	})
}

// allowed returns those of the watchers that may be sent events which were read just now. The change that forbids it to
// the others may have come while the stream waited for its client, and the events after it.
func (r *watchRights) allowed(rpc grpc.ServerStream, ids []int64) []int64 {
	select {
	case <-r.changed:
		r.judge(rpc.Context())
	default:
	}
	if r.revoked != nil {
		return nil
	}
	if r.forbidden == nil {
		return ids
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return r.forbidden[id] != nil })
}

// revise ends the watchers that users and roles forbid, or the stream if its token is revoked.
func (s *watchStream) revise(ctx context.Context) error {
	s.rights.judge(ctx)
	if s.rights.revoked != nil {
		return wireError(s.rights.revoked)
	}
	ended := s.rights.forbidden
	s.rights.forbidden = nil
	for id, err := range ended {
		s.stream.Cancel(id)
		err := s.sink.control(s.backend.Hub().Revision(), &pb.WatchResponse{
			WatchId: id, Canceled: true, CancelReason: s.refusal(wireError(err)),
		})
		if err != nil {
			return err
		}
	}
	return nil
}
