package sampler

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// candidate is a process that has joined an election.
type candidate struct {
	client     *client.Client
	leadership *election.Leadership[string]
	cut        func(time.Duration)
}

// crash ends the renewals of its lease.
func (c candidate) crash() { c.cut(24 * time.Hour) }

func (r *rig) elect(name string, ttl time.Duration) candidate {
	c, cut := r.member.ClientWith(client.Config{SessionTTL: ttl})
	leadership, err := election.New[string](c, name).Campaign(r.ctx, "")
	require.NoError(r.t, err)
	return candidate{c, leadership, cut}
}

// runFor runs a candidate of c until ctx ends.
func (r *rig) runFor(ctx context.Context, c *client.Client, name string) {
	r.tasks.Go(func() {
		_ = election.New[int](c, name).Run(ctx, 0, func(ctx context.Context, _ *election.Leadership[int]) error {
			<-ctx.Done()
			return nil
		}) // the error of ctx or of the closed client
	})
}

func TestOrderlyEndOfALeaderLeavesNoVacancy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		resigns, exits := r.elect("resigns", 0), r.elect("resigns and exits", 0)
		closes, short := r.elect("closes its client", 0), r.elect("short TTL", time.Second)
		endsSession, recovers := r.elect("closes its session", 0), r.elect("recovers", time.Minute)
		running, cancel := context.WithCancel(r.ctx)
		defer cancel()
		r.runFor(running, r.client, "cancelled")
		r.member.Elapse(time.Second)
		require.Empty(t, r.vacancies())
		recovers.cut(40 * time.Second)
		r.member.Elapse(2 * time.Minute)
		require.Empty(t, r.vacancies())

		require.NoError(t, resigns.leadership.Resign(r.ctx))
		require.NoError(t, exits.leadership.Resign(r.ctx))
		exits.crash()
		for _, c := range []candidate{closes, short, recovers} {
			require.NoError(t, c.client.Close())
		}
		session, err := endsSession.client.Session(r.ctx)
		require.NoError(t, err)
		require.NoError(t, session.Close(r.ctx))
		cancel()
		r.member.Elapse(time.Minute)
		require.Empty(t, r.vacancies())
		names, err := r.sampler.Names(r.ctx)
		require.NoError(t, err)
		require.Empty(t, names.Elections)
	})
}

func TestLeaderCrashed(t *testing.T) {
	read := func(left, granted int, keys ...string) *client.LeaseInfo {
		return &client.LeaseInfo{TTL: time.Duration(left) * time.Second, Granted: time.Duration(granted) * time.Second, Keys: keys}
	}
	for name, c := range map[string]struct {
		last             *client.LeaseInfo
		afterCrash, want bool
	}{
		"about to expire":           {last: read(2, 10, "e/1"), want: true},
		"renewed late":              {last: read(20, 60, "e/1")},
		"short TTL, renewed":        {last: read(1, 2, "e/1")},
		"short TTL, not renewed":    {last: read(0, 2, "e/1"), want: true},
		"resigned before":           {last: read(0, 10, "other")},
		"error":                     {last: &client.LeaseInfo{}, afterCrash: true},
		"never read":                {},
		"never read, after a crash": {afterCrash: true, want: true},
		"renewed, after a crash":    {last: read(9, 10, "e/1"), afterCrash: true},
	} {
		l := leader{key: "e/1", lease: &followedLease{}, afterCrash: c.afterCrash}
		l.lease.last.Store(c.last)
		require.Equal(t, c.want, l.crashed(), name)
	}
}

func TestCrashOfAllCandidatesDuringAHandOverLeavesAVacancy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		old := r.elect("job", 0)
		running, cancel := context.WithCancel(r.ctx)
		defer cancel()
		var standbys []candidate
		for range 2 {
			c, cut := r.member.CuttableClient()
			standbys = append(standbys, candidate{client: c, cut: cut})
			r.runFor(running, c, "job")
			r.member.Elapse(10 * time.Millisecond)
		}
		candidates, err := election.New[[]byte](r.client, "job").Candidates(r.ctx)
		require.NoError(t, err)
		for _, standby := range standbys {
			standby.crash()
		}
		require.NoError(t, old.leadership.HandOver(r.ctx, candidates[2].Lease.String()))
		require.Empty(t, r.vacancies())
		r.member.Elapse(time.Minute)
		require.Len(t, r.vacancies(), 1)
	})
}
