package rpc

import (
	"context"
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// errInvalidToken: the caller shows a token that is not valid, or no longer.
var errInvalidToken = errors.New("invalid auth token")

// withCaller returns the context of a call that was admitted as id. The call keeps it when the token expires.
func withCaller(ctx context.Context, id auth.Identity) context.Context {
	return context.WithValue(ctx, admission.CallerKey{}, id)
}

// admittedAs returns the identity that a call was admitted with; the zero value if there is none.
func admittedAs(ctx context.Context) auth.Identity {
	id, _ := ctx.Value(admission.CallerKey{}).(auth.Identity)
	return id
}

// checkRevoked returns an error if the users and roles of a have revoked the login. It is the only such check: every way to
// identify a caller ends here, and whatever outlasts a change of users repeats it. The errors are etcd's, on which its clients
// log in again.
func (g *Guard) checkRevoked(id auth.Identity, a *state.Auth) error {
	switch {
	case id.Revision == 0 || !a.Enabled() || !a.Revoked(id.User, id.Revision):
		return nil
	case g.tokens.Simple():
		return errInvalidToken
	default:
		return state.ErrAuthOldRevision
	}
}

// watchRevocation returns an error if the token of an admitted call is revoked, or else a channel that is closed when it may be.
func (g *Guard) watchRevocation(ctx context.Context) (changed <-chan struct{}, err error) {
	changed = g.backend.AuthChanged() // before the check, so that no change is missed
	return changed, g.checkRevoked(admittedAs(ctx), g.backend.Auth())
}

// identify returns who the caller is with the users and roles of a; the zero identity if it does not say.
func (g *Guard) identify(ctx context.Context, a *state.Auth) (auth.Identity, error) {
	if id := admittedAs(ctx); id.User != "" {
		return id, g.checkRevoked(id, a)
	}
	return g.identifyMetadata(ctx, a)
}

// identifyMetadata is identify for a call that is not admitted yet, whose token must not have expired.
func (g *Guard) identifyMetadata(ctx context.Context, a *state.Auth) (auth.Identity, error) {
	if token, ok := tokenOf(ctx); ok {
		return g.identifyToken(token, a)
	}
	return auth.Identity{User: g.commonName(ctx)}, nil
}

// identifyRequest is identifyMetadata for a request that may have a token of its own, as on a pipe.
func (g *Guard) identifyRequest(ctx context.Context, token string, a *state.Auth) (auth.Identity, error) {
	if token != "" {
		return g.identifyToken(token, a)
	}
	return g.identifyMetadata(ctx, a)
}

func tokenOf(ctx context.Context) (token string, ok bool) {
	for _, key := range [...]string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
			return values[0], true
		}
	}
	return "", false
}

func (g *Guard) identifyToken(token string, a *state.Auth) (auth.Identity, error) {
	id, ok := g.tokens.Identify(strings.TrimPrefix(token, "Bearer "))
	if !ok {
		return id, errInvalidToken
	}
	return id, g.checkRevoked(id, a)
}

// Who returns the name of the user who makes a call, or "" if it has no valid credentials.
func (g *Guard) Who(ctx context.Context) string {
	id, err := g.identify(ctx, g.backend.Auth())
	if err != nil {
		return ""
	}
	return id.User
}

// IsRoot reports whether the caller has the role root, or users are not needed.
func (g *Guard) IsRoot(ctx context.Context) bool {
	a := g.backend.Auth()
	if !a.Enabled() {
		return true
	}
	id, err := g.identify(ctx, a)
	return err == nil && g.hasRootRole(id, a)
}

func (g *Guard) hasRootRole(id auth.Identity, a *state.Auth) bool {
	return a.Check(callerOf(id, a), state.Need{Right: state.RightRoot}, g.backend) == nil
}
