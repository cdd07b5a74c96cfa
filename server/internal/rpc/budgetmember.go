package rpc

import (
	"context"

	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// budgetMember implements admission.Member.
type budgetMember struct {
	guard   *Guard
	state   MemberState
	methods map[string]*method
}

func (m *budgetMember) Serves(method string) bool { return m.methods[method] != nil }
func (m *budgetMember) Auth() *state.Auth         { return m.guard.backend.Auth() }
func (m *budgetMember) WireError(err error) error { return wireError(err) }

func (m *budgetMember) Identify(ctx context.Context, token string, users *state.Auth) (auth.Identity, error) {
	return m.guard.identifyRequest(ctx, token, users)
}

func (m *budgetMember) IsRoot(user string) bool {
	return m.guard.hasRootRole(auth.Identity{User: user}, m.Auth())
}

func (m *budgetMember) CatchUp(ctx context.Context) error {
	if !m.state.Joined() {
		return errNotJoined
	}
	return m.guard.backend.Confirm(ctx)
}
