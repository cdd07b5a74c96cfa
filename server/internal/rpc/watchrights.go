package rpc

import (
	"context"
	"log/slog"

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
	revoked bool            // judge has interrupted the stream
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

// judge returns an error if the stream's token is revoked, or if users and roles as they are now forbid one of its watchers.
func (r *watchRights) judge(ctx context.Context) error {
	if r.guard == nil {
		return nil
	}
	r.changed = r.guard.backend.AuthChanged() // before looking, so that no change goes unseen
	a := r.guard.backend.Auth()
	if !a.Enabled() {
		return nil
	}
	if r.id.User == "" { // the stream is new, or older than the need of users
		if id, err := r.guard.identifyMetadata(ctx, a); err == nil {
			r.id = id
		}
	}
	err := r.guard.checkRevoked(r.id, a)
	r.stream.Watchers(func(_ int64, rng watch.Range) {
		if err == nil {
			err = r.still(a, rng)
		}
	})
	if err == nil {
		return nil
	}
	r.guard.logDenial(ctx, slog.LevelInfo, denial{"interrupted a watch stream: its login or permissions have changed", r.id.User},
		slog.String("err", err.Error()))
	r.revoked = true
	return interrupted(err)
}

// judgeIfChanged is judge, if users or roles have changed since the last one.
func (r *watchRights) judgeIfChanged(rpc grpc.ServerStream) error {
	select {
	case <-r.changed:
		return r.judge(rpc.Context())
	default:
		return nil
	}
}
