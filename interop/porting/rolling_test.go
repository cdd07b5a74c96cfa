package porting

import (
	"iter"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/election"
)

const replicas = 3

// TestRollingDeploy replaces replicas that use etcd's mutex or election with ported ones, one at a time, and then
// rolls back. There is never a second holder, each replica of each mix gets its turn, the tokens grow, and the observers of
// both libraries name each leader.
func TestRollingDeploy(t *testing.T) {
	for _, kind := range []harness.Kind{harness.Latchkey, harness.Etcd} {
		t.Run(string(kind), func(t *testing.T) {
			cluster := interoptest.Start(t, string(kind), 1)
			for _, name := range []string{"jobs/nightly", "/my-lock/"} {
				t.Run("Mutex "+name, func(t *testing.T) {
					d := &deploy{service: newService(t, cluster, name), rounds: 4, check: func(turn) {}}
					d.run(etcdMutex, portedMutex)
				})
			}
			for _, name := range []string{"svc/leader", "/my-election/"} {
				t.Run("Election "+name, func(t *testing.T) {
					s := newService(t, cluster, name)
					// One round, because Run pauses for longer after each short term.
					d := &deploy{service: s, rounds: 1, check: observe(s)}
					d.run(etcdElection, portedElection)
				})
			}
		})
	}
}

// deploy replaces the replicas of a service. It belongs to the test's goroutine.
type deploy struct {
	*service
	rounds int        // the turns of each replica after each replacement
	check  func(turn) // is called during each turn

	running [replicas]replica
	current turn
}

func (d *deploy) run(old, ported program) {
	for i := range d.running {
		d.running[i] = d.start("old", old)
	}
	d.beginTurn()
	for i := range d.running {
		d.replace(i, "ported", ported)
	}
	for i := range d.running {
		d.replace(i, "old", old)
	}
	d.requireNoFailure()
}

// replace replaces a replica while the first one has its turn. So of each version it stops a holder, and then waiters.
func (d *deploy) replace(i int, version string, run program) {
	for d.current.id != d.running[0].id {
		d.passTurn()
	}
	stopped := d.running[i]
	stopped.stop()
	d.running[i] = d.start(version, run)
	if stopped.id == d.current.id {
		d.beginTurn()
	} else {
		d.awaitWaiters()
	}
	d.requireProgress()
}

// requireProgress checks that old and ported replicas get the same number of turns.
func (d *deploy) requireProgress() {
	want := make(map[string]int)
	for _, r := range d.running {
		want[r.id] = d.rounds
	}
	got := make(map[string]int)
	for range d.rounds * replicas {
		d.passTurn()
		got[d.current.id]++
	}
	require.Equal(d.t, want, got)
}

func (d *deploy) passTurn() {
	d.current.end()
	d.beginTurn()
}

func (d *deploy) beginTurn() {
	last := d.current
	d.current = d.nextTurn()
	require.Greater(d.t, d.current.token, last.token, "the token of %s after %s", d.current.id, last.id)
	d.check(d.current)
}

// observe returns a check that the next leader which each library's observer reports is the one whose turn it is.
func observe(s *service) func(turn) {
	cli, err := s.cluster.Client()
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = cli.Close() })
	session, err := concurrency.NewSession(cli)
	require.NoError(s.t, err)
	theirs := concurrency.NewElection(session, s.name).Observe(s.ctx)
	// This observer starts at the first check, so it sees no vacancy.
	ours, stop := iter.Pull2(election.New[string](s.client, s.name).Observe(s.ctx))
	s.t.Cleanup(stop)

	return func(now turn) {
		leader, err, _ := ours()
		s.requireNoFailure()
		require.NoError(s.t, err)
		require.Equal(s.t, now.id, leader.Value, "our observer")
		require.Equal(s.t, now.token, leader.Term, "our observer")

		seen := <-theirs
		s.requireNoFailure()
		require.NotNil(s.t, seen, "etcd's observer has ended")
		require.Equal(s.t, now.id, string(seen.Kvs[0].Value), "etcd's observer")
		require.EqualValues(s.t, now.token, seen.Kvs[0].CreateRevision, "etcd's observer")
	}
}
