package admission

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/listener"
)

// namedHolders is how many users the refusal of a connection names.
const namedHolders = 3

// watchRefusalDelay is how long a watch stream waits for the refusal of its connection. etcd's client reopens the stream
// within 0.1 s, and logs in each time, which is a write.
const watchRefusalDelay = 3 * time.Second

// chargeConnection has a pay for the connection of c if no user does yet, or returns the refusal of a's call of method.
func (c *call) chargeConnection(a *account, method string) error {
	if method == pb.Auth_Authenticate_FullMethodName || method == latchkeyv1.Pipe_Carry_FullMethodName {
		return nil // their requests may name another user than the certificate does
	}
	limit := c.claimSlot(a)
	if limit == nil {
		return nil
	}
	return a.Refuse(fairshare.Connections, 1, status.Errorf(listener.RefusalCode(method),
		"%v, and a user gets four fifths of what the others leave; %s: close unused clients, or raise the limit",
		limit, c.budget.connectionHolders()))
}

// delayRefusal holds back the refusal of a watch stream, if its user has the memory for an open stream. Other streams do
// not wait: a lease must be renewed on another member in time.
func (s *Stream) delayRefusal() {
	if s.info.FullMethod != pb.Watch_Watch_FullMethodName {
		return
	}
	err := s.admit(false)
	if err != nil {
		return
	}
	defer s.end()
	select {
	case <-time.After(watchRefusalDelay):
	case <-s.ctx.Done():
	case <-s.budget.cfg.Stopping:
	}
}

// ChargeLogin charges a connection to the user who has logged in on it. Beyond its share, the user's next call is refused
// and the login is not: etcd's client may log in to reopen a watch, and gives the watch up if that is refused.
func ChargeLogin(ctx context.Context, user string) {
	if c := callOf(ctx); c != nil {
		_ = c.claimSlot(c.budget.userAccount(user))
	}
}

// claimSlot is [listener.Slot.Charge] for the connection of c. It does nothing unless a is a user's account.
func (c *call) claimSlot(a *account) error {
	if a.user == "" {
		return nil
	}
	slot := c.conn.slot
	if c.conn == c.budget.inProcess { // all connections of the JSON gateway share this one
		slot = listener.SlotOf(c.Context)
	}
	if slot == nil || slot.Settled() {
		return nil
	}
	return slot.Charge(a.Account, c.budget.member().IsRoot(a.user))
}

// connectionHolders names the users that hold the most connections.
func (b *Budget) connectionHolders() string {
	type holder struct {
		user string
		held int64
	}
	var holders []holder
	for _, each := range b.users.Range {
		a, _ := each.(*account)
		if held := a.Held(fairshare.Connections); held > 0 {
			holders = append(holders, holder{a.user, held})
		}
	}
	slices.SortFunc(holders, func(x, y holder) int { return cmp.Or(cmp.Compare(y.held, x.held), cmp.Compare(x.user, y.user)) })
	var named []string
	for _, h := range holders[:min(len(holders), namedHolders)] {
		named = append(named, fmt.Sprintf("user %.*q holds %d", shownNameBytes, h.user, h.held))
	}
	return cmp.Or(strings.Join(named, ", "), "no user holds any")
}
