package backend

import (
	"context"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Auth gives the guard the users, roles and leased keys as they are applied here. It implements rpc.AuthBackend. It is
// apart from Store, which needs the guard.
type Auth struct {
	State *node.Store
	Raft  interface {
		Leader() uint64
		Confirm(ctx context.Context) error
	}
}

// Auth returns the users and roles.
func (a *Auth) Auth() *state.Auth { return a.State.Auth() }

// AuthChanged returns a channel that is closed when users or roles change after the call.
func (a *Auth) AuthChanged() <-chan struct{} { return a.State.AuthChanged() }

// HasLeader reports whether the member knows a leader now.
func (a *Auth) HasLeader() bool { return a.Raft.Leader() != 0 }

// Confirm returns once this member has applied all that was committed before the call.
func (a *Auth) Confirm(ctx context.Context) error { return a.Raft.Confirm(ctx) }

// NextLeased implements state.Leases.
func (a *Auth) NextLeased(id int64, from string) (string, bool) {
	return a.State.LeasedKeys().NextLeased(id, from)
}

// ScanLeases implements state.Leases.
func (a *Auth) ScanLeases(fn func(key string) bool) { a.State.LeasedKeys().ScanLeases(fn) }
