package admission

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

const (
	// largestAccounts is how many accounts status and the metrics show.
	largestAccounts = 5
	// shownNameBytes is how much of a user's name a status has.
	shownNameBytes = 128
)

// Stats is the state of a Budget.
type Stats struct {
	CallBytes, StreamBytes int64 // in use; the former includes events
	Work                   int64
	Refusals               uint64
}

// Stats returns the present state.
func (b *Budget) Stats() Stats {
	used := b.pool.Used()
	return Stats{
		CallBytes: used[fairshare.Calls] + used[fairshare.Events], StreamBytes: used[fairshare.Streams], Work: used[fairshare.Work],
		Refusals: b.pool.Refusals(),
	}
}

// AccountUsage is what one account holds at this member. Leases are those of the whole cluster.
type AccountUsage struct {
	User                         string // a name in parentheses for an account that is not a user's
	MemoryBytes, Watches, Leases int64
	Refusals                     uint64
}

// HeaderValue returns u as a value of latchkeyv1.LargestAccount.
func (u AccountUsage) HeaderValue() string {
	name := url.QueryEscape(u.User[:min(len(u.User), shownNameBytes)])
	return fmt.Sprintf("%s %d %d %d %d", name, u.MemoryBytes, u.Watches, u.Leases, u.Refusals)
}

// Largest returns the accounts that hold the largest part of any cap, the largest first.
func (b *Budget) Largest() []AccountUsage {
	var all []AccountUsage
	add := func(name string, a *account, leases int64) {
		u := AccountUsage{
			User: name, MemoryBytes: a.Held(fairshare.Calls) + a.Held(fairshare.Streams) + a.Held(fairshare.Events),
			Watches: a.Held(fairshare.Watches), Leases: leases, Refusals: a.Refusals(),
		}
		taken := a.user == "" && slices.ContainsFunc(all, func(other AccountUsage) bool { return other.User == name })
		if u != (AccountUsage{User: name}) && !taken { // a user may have any name
			all = append(all, u)
		}
	}
	leases := b.cfg.LeaseCounts()
	for owner := range leases.Owners() {
		b.userAccount(owner) // it may have made no call to this member
	}
	unowned := leases.All()
	b.users.Range(func(name, a any) bool {
		owned := leases.Of(name.(string))
		unowned -= owned
		add(name.(string), a.(*account), owned)
		return true
	})
	add(allClientsName, b.allClients, unowned)
	add(anonymousName, b.anonymous, 0)
	add(unidentifiedName, b.unidentified, 0)
	slices.SortFunc(all, func(x, y AccountUsage) int {
		return cmp.Or(cmp.Compare(b.largestPart(y), b.largestPart(x)), cmp.Compare(y.Refusals, x.Refusals), cmp.Compare(x.User, y.User))
	})
	return all[:min(len(all), largestAccounts)]
}

// largestPart returns the largest fraction of a cap that an account holds.
func (b *Budget) largestPart(u AccountUsage) float64 {
	return max(
		float64(u.MemoryBytes)/float64(b.caps.Memory()),
		float64(u.Watches)/float64(b.caps[fairshare.Watches]),
		float64(u.Leases)/float64(b.caps[fairshare.Leases]),
	)
}
