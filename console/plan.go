package console

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// A visitor's open questions are kept for planLifetime. The oldest go first when there are
// more than plansMax, or when they have more than planRowsMax rows in all.
const (
	planLifetime = 10 * time.Minute
	plansMax     = 64
	planRowsMax  = 2 * selectionMax
)

// plan is a question with the change that it describes. The targets are fixed when the
// question is asked, so run does not affect what arrives later.
type plan struct {
	question string // empty if there is nothing to confirm
	// quotation ends the question on the page. The log leaves it out, because a job's error can contain its payload.
	quotation string
	button    string // the label of the confirmation, if not the action's
	logged    []slog.Attr
	run       func(context.Context) (string, error)
	rows      int // of a selection, which run keeps in memory

	params url.Values // of the request that it was made for
	epoch  uint64     // of the client; the plan's revisions and counts hold only in it
}

// planner finds what an action would affect, and changes nothing.
type planner func(ctx context.Context, v *visitor, p url.Values) (plan, error)

// plans are the questions that a visitor has not answered. The zero value has none.
type plans struct {
	mu   sync.Mutex // protects open
	open []openPlan // the oldest first
}

type openPlan struct {
	plan
	token  string
	expiry *time.Timer
}

// keep returns the token with which a plan can be taken once.
func (ps *plans) keep(p plan) string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	rows := p.rows
	for _, other := range ps.open {
		rows += other.rows
	}
	for len(ps.open) >= plansMax || len(ps.open) > 0 && rows > planRowsMax {
		rows -= ps.remove(0).rows
	}
	token := rand.Text()
	ps.open = append(ps.open, openPlan{p, token, time.AfterFunc(planLifetime, func() { _, _ = ps.take(token) })})
	return token
}

func (ps *plans) take(token string) (plan, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	i := slices.IndexFunc(ps.open, func(p openPlan) bool { return p.token == token })
	if i < 0 {
		return plan{}, fmt.Errorf("%w: this confirmation has expired or was used already; start again", errChanged)
	}
	return ps.remove(i), nil
}

func (ps *plans) remove(i int) plan {
	p := ps.open[i]
	p.expiry.Stop()
	ps.open = slices.Delete(ps.open, i, i+1)
	return p.plan
}

// unlessJoined plans a change that affects all members of its target and cannot spare one.
// It does nothing if members lists others than the page showed, or later one that the question did not count.
func unlessJoined(ctx context.Context, p url.Values, noun string, members func(context.Context) ([]string, error),
	question func(counted string) string, run func(context.Context) (string, error),
) (plan, error) {
	counted, err := members(ctx)
	if err == nil && p.Has(paramMembers) && p.Get(paramMembers) != digest(counted) {
		return plan{}, fmt.Errorf("%w: the %ss have changed since the page was shown; look at it again", errChanged, noun)
	}
	slices.Sort(counted)
	return plan{question: question(plural(len(counted), noun)), run: func(ctx context.Context) (string, error) {
		now, err := members(ctx)
		if err != nil {
			return "", err
		}
		for _, member := range now {
			if _, found := slices.BinarySearch(counted, member); !found {
				return "", fmt.Errorf("%w: there is a new %s since the question was asked; start again", errChanged, noun)
			}
		}
		return run(ctx)
	}}, err
}

func tokensOf(holders []lock.Contender) (tokens []string) {
	for _, holder := range holders {
		tokens = append(tokens, fmt.Sprint(holder.Token))
	}
	return tokens
}

func participantsOf(info barrier.Info) (ids []string) {
	for _, participant := range info.Participants {
		ids = append(ids, participant.ID)
	}
	for i := len(ids); i < info.Arrived; i++ { // a latch's counts that have no id
		ids = append(ids, fmt.Sprint("count ", i))
	}
	return ids
}

func planRelease(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	return unlessJoined(ctx, p, "holder", func(ctx context.Context) ([]string, error) {
		info, err := lock.Inspect(ctx, v.client, p.Get("name"))
		if err == nil && len(info.Holders) == 0 {
			err = lock.ErrNotHeld
		}
		return tokensOf(info.Holders), err
	}, func(holders string) string {
		return fmt.Sprintf("Ask %s of %s to release it? A holder may ignore the request.", holders, shorten(p.Get("name")))
	}, func(ctx context.Context) (string, error) { return requestRelease(ctx, v, p) })
}

func planReset(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	var info barrier.Info
	return unlessJoined(ctx, p, "participant", func(ctx context.Context) (_ []string, err error) {
		info, err = barrier.Inspect(ctx, v.client, p.Get("name"))
		return participantsOf(info), err
	}, func(participants string) string {
		if info.Kind == "latch" {
			return fmt.Sprintf("Reset the latch %s? It forgets %s.", shorten(info.Name), plural(info.Arrived, "count"))
		}
		return fmt.Sprintf("Reset the barrier %s with %s? Each of them gets an error.", shorten(info.Name), participants)
	}, func(ctx context.Context) (string, error) { return resetBarrier(ctx, v, p) })
}

func planRevoke(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	if len(p["id"]) > 1 {
		return plan{}, fmt.Errorf("%w: more than one lease is named", errInput)
	}
	return unlessJoined(ctx, p, "key", func(ctx context.Context) ([]string, error) {
		v.leaseInfos.Forget()
		l, err := v.lookUpLease(ctx, p.Get("id"))
		return slices.Clone(l.Keys), err
	}, func(keys string) string {
		if v.client.Prefix() != "" {
			keys += " here, and any in other namespaces"
		}
		return fmt.Sprintf("Revoke lease %s? That deletes its %s, and its owner loses its locks.", p.Get("id"), keys)
	}, func(ctx context.Context) (string, error) { return revokeLease(ctx, v, p) })
}
