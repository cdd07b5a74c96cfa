package rpc

import (
	"context"
	"errors"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// AuthBackend is the member as the guard sees it.
type AuthBackend interface {
	// Auth returns users and roles as they are applied here. It costs an atomic load.
	Auth() *state.Auth
	// Confirm returns once this member has applied all that was committed before the call.
	Confirm(ctx context.Context) error
	// HasLeader reports whether this member knows a leader now.
	HasLeader() bool
	// AuthChanged returns a channel that is closed when users or roles change after the call.
	AuthChanged() <-chan struct{}
	state.Leases
}

// Guard decides who may call what, by the table of package auth. It is the one place for it: calls that come over a
// connection pass through Unary, Stream or a pipe's own check, and so must those that come by another way.
//
// What is allowed here is allowed by what this member knows, which may be old. So what must not be wrong is checked
// again, by the same rows: a write where it is applied, a read on the view that answers it. And what is refused is
// refused only after the member has caught up with the cluster.
type Guard struct {
	backend AuthBackend
	tokens  *auth.Tokens
	limits  Limits
	// commonName returns the name in the certificate that the caller proved to have; "" for none.
	commonName func(ctx context.Context) string
	denials    denialLog
}

// NewGuard returns a guard, which logs denials to log.
func NewGuard(b AuthBackend, tokens *auth.Tokens, limits Limits, commonName func(ctx context.Context) string, log *slog.Logger) *Guard {
	return &Guard{backend: b, tokens: tokens, limits: limits, commonName: commonName, denials: denialLog{log: log}}
}

// enabled reports whether users are needed.
func (g *Guard) enabled() bool { return g.backend.Auth().Enabled() }

// callerOf returns the identity as a caller that was found valid with the users and roles of a.
func callerOf(id auth.Identity, a *state.Auth) state.Caller {
	if id.User == "" {
		return state.Caller{}
	}
	return state.Caller{User: id.User, AuthRevision: a.Revision()}
}

// check tells whether the identity may make the request, as far as this member knows.
func (g *Guard) check(a *state.Auth, id auth.Identity, row auth.Row, m proto.Message) error {
	c := callerOf(id, a)
	return row.Visit(m, func(n state.Need) error { return a.Check(c, n, g.backend) })
}

// quorumPatience is how long administration that works without a quorum waits for one.
const quorumPatience = time.Second

// tryCatchUp waits for at most quorumPatience until this member has applied all that is committed.
func (g *Guard) tryCatchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, quorumPatience)
	defer cancel()
	_ = g.backend.Confirm(ctx) // without a quorum, what this member knows decides
}

// enabledFor is enabled for a request, which may be nil. Another member may have just acknowledged that users are needed,
// so this one catches up before a snapshot, and before administration that needs a quorum anyway. The other local
// administration, such as moving the leadership, must not wait for a slow disk.
func (g *Guard) enabledFor(ctx context.Context, row auth.Row, m proto.Message) bool {
	if g.enabled() {
		return true
	}
	_, snapshot := m.(*pb.SnapshotRequest)
	needsQuorum := m != nil && row.Administers(m) && !row.WithoutQuorum
	if (snapshot || needsQuorum) && g.backend.HasLeader() {
		g.tryCatchUp(ctx)
	}
	return g.enabled()
}

// admit returns who makes the request, or why it is refused. The member catches up with the cluster before it refuses a
// request, and before it admits administration: most of that is not checked again in the log.
func (g *Guard) admit(ctx context.Context, row auth.Row, m proto.Message) (auth.Identity, error) {
	id, err := g.try(ctx, row, m)
	switch {
	case err == nil && !row.Administers(m):
		return id, nil
	case err == nil && row.WithoutQuorum:
		g.tryCatchUp(ctx)
	default:
		if err := g.backend.Confirm(ctx); err != nil {
			return id, err
		}
	}
	id, err = g.try(ctx, row, m)
	if errors.Is(err, state.ErrPermissionDenied) {
		g.logDenied(ctx, id, row, m)
	}
	return id, err
}

// try is admit with what this member knows now. It returns the zero identity while users are not needed.
func (g *Guard) try(ctx context.Context, row auth.Row, m proto.Message) (auth.Identity, error) {
	a := g.backend.Auth()
	if !a.Enabled() {
		return auth.Identity{}, nil
	}
	id, err := g.identify(ctx, a)
	if err != nil {
		return id, err
	}
	return id, g.check(a, id, row, m)
}

// Confirmed returns nil if the caller may make the request now, as the cluster and not only this member knows it.
func (g *Guard) Confirmed(ctx context.Context, method string, m proto.Message) error {
	if err := g.backend.Confirm(ctx); err != nil {
		return err
	}
	row, ok := auth.RowOf(method)
	if !ok {
		return state.ErrPermissionDenied
	}
	_, err := g.try(ctx, row, m)
	return err
}

// Propose has propose carry out c as the caller of ctx. A command that is refused because users or roles have changed
// since it was proposed is proposed again, unless the change has revoked the token: the refusal is how this member learnt of
// the change. So is one without a caller, once users are needed.
func (g *Guard) Propose(ctx context.Context, c state.Command, propose func(state.Command) (proto.Message, error)) (proto.Message, error) {
	if c.Caller != (state.Caller{}) {
		return propose(c)
	}
	for range proposalsMax {
		a := g.backend.Auth()
		if !a.Enabled() {
			response, err := propose(c)
			if !errors.Is(err, state.ErrUserEmpty) || !g.enabled() {
				return response, err
			}
			continue // users are needed by now
		}
		id, err := g.identify(ctx, a)
		if err != nil {
			return nil, err
		}
		c.Caller = callerOf(id, a)
		response, err := propose(c)
		if !errors.Is(err, state.ErrAuthOldRevision) {
			return response, err
		}
	}
	return nil, state.ErrAuthOldRevision
}

// proposalsMax bounds how often a command is proposed while users and roles keep changing.
const proposalsMax = 8

// Read tells whether the caller may have the answer to the request from a view, with the users and roles of that view.
func (g *Guard) Read(ctx context.Context, a *state.Auth, m proto.Message) error {
	if !a.Enabled() {
		return nil
	}
	id, err := g.identify(ctx, a)
	if err != nil {
		return err
	}
	return g.readAs(id, a, m)
}

// Keys tells whether the caller may read each of the keys: what a lease has may have changed since he was admitted.
func (g *Guard) Keys(ctx context.Context, keys [][]byte) error {
	if len(keys) == 0 || !g.enabled() {
		return nil
	}
	a := g.backend.Auth()
	id, err := g.identify(ctx, a)
	if err != nil {
		return err
	}
	for _, key := range keys {
		if err := a.Check(callerOf(id, a), state.Need{Right: state.RightRead, Key: key}, g.backend); err != nil {
			return err
		}
	}
	return nil
}

func (g *Guard) readAs(id auth.Identity, a *state.Auth, m proto.Message) error {
	c := callerOf(id, a)
	return state.VisitNeeds(m, func(n state.Need) error { return a.Check(c, n, g.backend) })
}

// Unary is the interceptor of unary methods.
func (g *Guard) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	row, ok := auth.RowOf(info.FullMethod)
	m, isMessage := req.(proto.Message)
	switch {
	case !g.enabledFor(ctx, row, m):
		return handler(ctx, req)
	case !ok || !isMessage:
		return nil, wireError(state.ErrPermissionDenied)
	case row.Open:
		return handler(ctx, req)
	}
	if err := g.malformed(m); err != nil {
		return nil, err
	}
	id, err := g.admit(ctx, row, m)
	if err != nil {
		return nil, wireError(err)
	}
	return handler(withCaller(ctx, id), req)
}

// malformed returns the errors of unary methods that come before those of rights, as in etcd.
func (g *Guard) malformed(m proto.Message) error {
	switch r := m.(type) {
	case *pb.RangeRequest:
		return checkRange(r)
	case *pb.PutRequest:
		return checkPut(r)
	case *pb.DeleteRangeRequest:
		return checkDeleteRange(r)
	case *pb.TxnRequest:
		return checkTxn(r, g.limits.TxnOps)
	default:
		return nil
	}
}

// Stream is the interceptor of streams: it looks at each message.
func (g *Guard) Stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	row, ok := auth.RowOf(info.FullMethod)
	switch {
	case !ok:
		return wireError(state.ErrPermissionDenied)
	case row.Open, info.FullMethod == pb.Watch_Watch_FullMethodName:
		return handler(srv, s) // a watch is refused by an answer on the stream, see Watch
	default:
		guarded := newGuardedStream(s, g, row)
		return guarded.finalStatus(handler(srv, guarded))
	}
}
