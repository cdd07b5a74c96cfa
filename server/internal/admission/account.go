package admission

import (
	"context"

	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The names of the accounts that are not users.
const (
	allClientsName   = "(all clients)"
	anonymousName    = "(no login)"
	unidentifiedName = "(unidentified)"
)

// account is what one user holds.
type account struct {
	*fairshare.Account
	user      string // empty if it is not a user's
	anonymous bool   // of the callers that need a login and have none
	// The events of its open streams, and those that its ended streams have left queued.
	events, endedEvents sharedEvents
	// The most that one call, and one message of a stream, can hold.
	callMax, messageMax int64
}

// holdMax returns the most that one call can hold of a kind of memory.
func (a *account) holdMax(k fairshare.Kind) int64 {
	if k == fairshare.Events {
		return a.messageMax
	}
	return a.callMax
}

// clamp lowers an estimate to what fits beside other holds, so that a small budget still serves the largest message.
func (a *account) clamp(k fairshare.Kind, cost int64) int64 { return min(cost, a.holdMax(k)/2) }

func (b *Budget) newAccount(cfg fairshare.AccountConfig) *account {
	a := &account{Account: b.pool.NewAccount(cfg)}
	a.callMax = min(a.Max(fairshare.Calls), b.cfg.Bytes)
	a.messageMax = min(a.Max(fairshare.Events), b.cfg.Bytes)
	a.events.held = a.Hold(fairshare.Events)
	a.endedEvents.held = a.Hold(fairshare.Streams)
	return a
}

// userAccount returns the account of a user.
func (b *Budget) userAccount(name string) *account {
	if a, ok := b.users.Load(name); ok {
		return a.(*account)
	}
	created := b.newAccount(fairshare.AccountConfig{Name: name})
	created.user = name
	a, _ := b.users.LoadOrStore(name, created)
	return a.(*account)
}

// accountOf returns the account of a caller on cc, and its identity if that is a user's account. ctx and token are as
// for Member.Identify.
func (b *Budget) accountOf(ctx context.Context, cc *clientConn, token string) (*account, auth.Identity) {
	m := b.member()
	if m == nil {
		return b.anonymous, auth.Identity{}
	}
	users := m.Auth()
	login := loginFacts{required: users.Enabled(), intercepted: b.cfg.Intercepted}
	var id auth.Identity
	if login.required {
		var err error
		id, err = m.Identify(ctx, token, users)
		login.valid = err == nil && users.User(id.User) != nil
	}
	switch choosePayer(login) {
	case payerAllClients:
		return b.allClients, auth.Identity{}
	case payerUnidentified:
		return b.unidentified, auth.Identity{}
	case payerAnonymous:
		return b.anonymous, auth.Identity{}
	default:
		a := b.userAccount(id.User)
		cc.sawUser(a)
		return a, id
	}
}

// loginError returns the status that tells an anonymous caller why it has no login.
func (b *Budget) loginError(ctx context.Context, token string) error {
	m := b.member()
	id, err := m.Identify(ctx, token, m.Auth())
	switch {
	case err != nil:
		return m.WireError(err)
	case id.User == "":
		return m.WireError(state.ErrUserEmpty)
	default:
		return m.WireError(state.ErrPermissionDenied)
	}
}

func (b *Budget) forgetDeletedUsers() {
	m := b.member()
	if m == nil {
		return
	}
	users := m.Auth()
	for name := range b.users.Range {
		if users.User(name.(string)) == nil {
			b.users.Delete(name)
		}
	}
}
