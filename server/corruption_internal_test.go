package server

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// plant makes a member's state differ from the others': it has applied a write
// that the log does not have.
func plant(m *server) {
	m.store.With(func(machine *state.Machine) {
		index, term := machine.Applied()
		clone := state.NewLoader(state.Config{})
		for e := range machine.History().From(0) {
			wrong := e.Version.Fields()
			if wrong.Key == "rotten" {
				wrong.Value = []byte("what nobody wrote")
			}
			must(clone.Version(wrong))
		}
		for _, member := range machine.Members() {
			must(clone.Member(member))
		}
		other, err := clone.Finish(index, term, machine.Revision(), machine.CompactRevision())
		must(err)
		*machine = *other
	})
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func quickChecks(every time.Duration) func(int, *Config) {
	return func(_ int, cfg *Config) { cfg.Checks.every = every }
}

// One member's state differs: whether it leads or follows, the log names it, it
// ends with a message that says what to do, and the others go on.
func TestOneMemberDiffers(t *testing.T) {
	t.Parallel()
	for _, leads := range []bool{false, true} {
		t.Run(fmt.Sprint("leads=", leads), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				members := threeMembers(t, quickChecks(50*time.Millisecond))
				bad := leaderOf(t, members)
				if !leads {
					bad = (bad + 1) % 3
				}
				good := members[(bad+1)%3]
				require.NoError(t, putOn(ctx, good, "rotten", "v"))
				awaitChecks(t, ctx, members, 2)
				require.Empty(t, good.alarms.List())
				for _, m := range members {
					require.NoError(t, m.node.Confirm(ctx)) // so that what is planted is planted everywhere at one revision
				}

				plant(members[bad])
				require.NoError(t, putOn(ctx, good, "another", "v"))
				select {
				case <-members[bad].Done():
					require.ErrorIs(t, members[bad].Err(), ErrDiverged)
				case <-ctx.Done():
					t.Fatal("nobody noticed")
				}
				require.NoError(t, putOn(ctx, good, "later", "v"))
				require.NoError(t, good.node.Confirm(ctx))
				require.Equal(t, []state.Alarm{{Type: pb.AlarmType_CORRUPT, Member: members[bad].ID(), Raised: true}}, good.alarms.List())
				requireHealthy(ctx, t, good, true)
			})
		})
	}
}

// awaitChecks waits until the leaders have completed n comparisons.
func awaitChecks(t *testing.T, ctx context.Context, members []*server, n int64) {
	t.Helper()
	for i := 0; ; i++ {
		require.NoError(t, putOn(ctx, members[0], "beat", fmt.Sprint(i))) // an idle cluster is not compared
		done := int64(0)
		for _, m := range members {
			checks, _ := m.checker.Stats()
			done += checks
		}
		if done >= n {
			return
		}
		require.True(t, backoff.Sleep(ctx, 10*time.Millisecond), "no comparison was completed")
	}
}

// A member that lost a wrong state with its memory, and has the right one from
// the log, serves again, and the alarm about it is taken back.
func TestMemberIsRightAfterARestart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
		defer cancel()
		configs := make([]Config, 3)
		members := threeMembers(t, quickChecks(50*time.Millisecond), func(i int, cfg *Config) { configs[i] = *cfg })
		bad := (leaderOf(t, members) + 1) % 3
		good := members[(bad+1)%3]
		require.NoError(t, putOn(ctx, good, "rotten", "v"))
		require.NoError(t, members[bad].node.Confirm(ctx))
		require.NoError(t, members[bad].checkpointer.Save(ctx)) // the checkpoint is right
		plant(members[bad])
		require.NoError(t, putOn(ctx, good, "another", "v"))
		<-members[bad].Done()
		require.ErrorIs(t, members[bad].Err(), ErrDiverged)

		m := startAgain(ctx, t, configs[bad])
		select {
		case <-m.Ready():
		case <-m.Done():
			t.Fatal(m.Err())
		}
		for i := 0; len(good.alarms.List()) > 0; i++ {
			require.NoError(t, putOn(ctx, good, "beat", fmt.Sprint(i)))
			require.True(t, backoff.Sleep(ctx, 10*time.Millisecond), "the alarm stays")
		}
		require.NoError(t, m.node.Confirm(ctx))
		require.Equal(t, "v", string(m.store.View().Get("rotten").Value))
	})
}

// Nobody can tell who of two is right: the alarm stops the cluster.
func TestNobodyKnowsWhoDiffers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		members := threeMembers(t, quickChecks(50*time.Millisecond))
		leader := leaderOf(t, members)
		require.NoError(t, putOn(ctx, members[leader], "rotten", "v"))
		bad, gone := members[(leader+1)%3], members[(leader+2)%3]
		require.NoError(t, bad.node.Confirm(ctx))
		gone.Kill()
		plant(bad)
		var err error
		for i := 0; err == nil; i++ {
			err = putOn(ctx, members[leader], "beat", fmt.Sprint(i))
			backoff.Sleep(ctx, 10*time.Millisecond)
		}
		require.ErrorIs(t, err, state.ErrCorrupt)
		require.Equal(t, []state.Alarm{{Type: pb.AlarmType_CORRUPT, Raised: true}}, members[leader].alarms.List())
		requireHealthy(ctx, t, members[leader], false)
	})
}

// Memory that changes by itself is noticed.
func TestMemoryChanges(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		m := soleMember(ctx, t, Config{DataDir: t.TempDir(), Checks: Checks{every: 20 * time.Millisecond}})
		for i := range 3 {
			require.NoError(t, putOn(ctx, m, fmt.Sprint("key", i), "value"))
		}
		m.store.With(func(machine *state.Machine) {
			v := machine.View()
			wrong := *v.Get("key1")
			wrong.Value = []byte("valve") // a bit; the machine's own copy is not written to, as readers may have it
			*v.Get("key1") = wrong
		})
		select {
		case <-m.Done():
			require.ErrorIs(t, m.Err(), state.ErrMemory)
		case <-ctx.Done():
			t.Fatal("nobody noticed")
		}
	})
}

// A checkpoint that differs is found by the comparison of hashes, at intervals
// and before a member serves.
func TestCheckpointDiffers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
		defer cancel()
		configs := make([]Config, 3)
		members := threeMembers(t, func(i int, cfg *Config) {
			cfg.Checks.InitialCorrupt = true // all start together: nothing to find
			cfg.Checks.every = time.Hour     // or it may find first that memory differs from its checksum
			configs[i] = *cfg
		})
		bad := (leaderOf(t, members) + 1) % 3
		good := members[(bad+1)%3]
		require.NoError(t, putOn(ctx, good, "rotten", "v"))
		require.NoError(t, members[bad].node.Confirm(ctx))
		members[bad].store.With(func(machine *state.Machine) { // before the checkpoint has it
			for _, v := range []*state.Version{machine.View().Get("rotten")} {
				v.Value[0] = 'w'
			}
		})
		require.NoError(t, members[bad].checkpointer.Save(ctx))
		for _, m := range members { // a majority must have the revision that is compared
			require.NoError(t, m.node.Confirm(ctx))
		}
		until(ctx, t, "the member ends", func() bool {
			good.checker.CompareHashes(ctx)
			return members[bad].Err() != nil
		})
		<-members[bad].Done()
		require.ErrorIs(t, members[bad].Err(), ErrDiverged)

		m := startAgain(ctx, t, configs[bad])
		select {
		case <-m.Done():
			require.ErrorIs(t, m.Err(), ErrDiverged)
		case <-m.Ready():
			t.Fatal("it serves")
		case <-ctx.Done():
			t.Fatal("it neither serves nor ends")
		}
		require.NoError(t, putOn(ctx, good, "later", "v"))
		require.NotErrorIs(t, putOn(ctx, good, "later", "v"), rpcresult.ErrNoSpace)
	})
}

// startAgain starts a member that had sockets from its test, at its addresses.
func startAgain(ctx context.Context, t *testing.T, cfg Config) *server {
	t.Helper()
	cfg.Sockets = ListenAgain(t, cfg.Sockets)
	return startQuiet(ctx, t, cfg)
}

// A member that was found to be right after all goes on when it gets a checkpoint of the
// others, though the alarm about it is still on.
func TestPardonedMemberGetsACheckpoint(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		m := soleMember(ctx, t, Config{DataDir: t.TempDir()})
		m.checker.Dismiss(1)
		accusation := state.Command{Kind: state.KindDivergence, Request: &state.Divergence{Member: m.ID()}}
		_, err := m.backend.Propose(ctx, accusation)
		require.NoError(t, err)
		require.Len(t, m.alarms.List(), 1)
		require.NoError(t, m.checkpointer.Save(ctx))
		machine, err := m.dir.Checkpoint.Load(datadir.StateConfig())
		require.NoError(t, err)

		require.NoError(t, m.node.Replace(func() error {
			m.adopt(machine)
			return nil
		}))
		require.NoError(t, m.stopped.Err())
		require.Len(t, m.alarms.List(), 1)

		_, _ = m.backend.Propose(ctx, accusation) // the next one counts
		<-m.Done()
		require.ErrorIs(t, m.Err(), ErrDiverged)
	})
}

// requireHealthy checks what the alarms make of a member's readiness, health and status.
func requireHealthy(ctx context.Context, t *testing.T, m *server, want bool) {
	t.Helper()
	for _, path := range []string{"/readyz/data_corruption", "/health?serializable=true"} {
		code, body := httpGet(t, ctx, m, path)
		require.Equal(t, want, code == http.StatusOK, "%s: %s", path, body)
	}
	status, err := rpc.NewMaintenance(m.backend, m.member, nil, nil, m.log).Status(ctx, nil)
	require.NoError(t, err)
	require.Equal(t, want, !bytes.Contains(fmt.Append(nil, status.Errors), []byte("CORRUPT")), status.Errors)
}

// Guarantee of server: Corrupt checkpoint.
func TestLeaderWithCorruptCheckpointStepsDown(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		members := threeMembers(t, quickChecks(50*time.Millisecond), func(_ int, cfg *Config) {
			cfg.Membership.LooseReconfigCheck, cfg.ElectionTimeout = true, time.Second // the leader stays unless it steps down
		})
		at := leaderOf(t, members)
		bad, good := members[at], members[(at+1)%3]
		corruptCheckpoint(ctx, t, bad)
		learner := addLearner(ctx, t, bad, func(*Config) {})
		require.Equal(t, needle, string(learner.store.View().Get("needle").Value))

		// It hands back a leadership that it is given, and comparisons do not clear its alarm.
		term := good.node.Term()
		_ = members[leaderOf(t, members)].cluster.MoveLeader(ctx, bad.ID()) // it may not see the short term
		until(ctx, t, "it stepped down again", func() bool { return bad.node.Term() >= term+2 && bad.HasLeader() && !bad.node.Leading() })
		members[leaderOf(t, members)].checker.CompareHashes(ctx)
		require.NoError(t, putOn(ctx, bad, "later", "v"))
		require.NoError(t, good.node.Confirm(ctx))
		require.Equal(t, []state.Alarm{{Type: pb.AlarmType_CORRUPT, Member: bad.ID(), Raised: true}}, good.alarms.List())
		requireHealthy(ctx, t, bad, false)
		requireHealthy(ctx, t, good, true)

		_, err := good.cluster.RemoveMember(ctx, bad.ID())
		require.NoError(t, err)
		until(ctx, t, "the alarm ended", func() bool { return len(good.alarms.List()) == 0 })
	})
}

// The only member's memory is the only intact copy of the data.
func TestSoleMemberWithCorruptCheckpointServesOn(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		m := soleMember(ctx, t, Config{DataDir: t.TempDir(), Checks: Checks{every: 20 * time.Millisecond}})
		corruptCheckpoint(ctx, t, m)
		_, err := m.checkpointer.Snapshot(ctx)
		require.ErrorIs(t, err, checkpoint.ErrDamaged)
		until(ctx, t, "the alarm was raised", m.checker.Alarmed)
		requireHealthy(ctx, t, m, false)

		_, err = m.backend.Propose(ctx, m.alarms.List()[0].Clear())
		require.NoError(t, err)
		until(ctx, t, "the alarm was raised again", m.checker.Alarmed)
		require.NoError(t, putOn(ctx, m, "later", "v"))
		require.Equal(t, needle, string(m.store.View().Get("needle").Value))
	})
}

// Guarantee of server: Corrupt checkpoint.
func TestReceiverDiscardsABadTransfer(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		members := threeMembers(t)
		at := leaderOf(t, members)
		leader, follower := members[at], members[(at+1)%3]
		require.NoError(t, putOn(ctx, leader, "needle", needle))
		require.NoError(t, leader.checkpointer.Save(ctx))
		message := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(leader.ID()), To: new(follower.ID()), Term: new(leader.node.Term())}
		leader.dir.Guard.Sign([]*raftpb.Message{message})
		snapshot, err := leader.openSnapshot(message)
		require.NoError(t, err)
		var intact bytes.Buffer
		_, err = snapshot.WriteTo(&intact)
		require.NoError(t, err)
		require.NoError(t, snapshot.Close())

		*message.Snapshot.Metadata.Index += 1000 // raft would install it
		for _, content := range [][]byte{bytes.ReplaceAll(intact.Bytes(), []byte(needle), bytes.ToUpper([]byte(needle))), intact.Bytes()} {
			require.ErrorIs(t, peerHandler{follower}.Snapshot(leader.ID(), message, bytes.NewReader(content)), ErrDamagedSnapshot)
		}
		require.NoError(t, putOn(ctx, follower, "later", "v"))
		left, err := os.ReadDir(filepath.Join(follower.cfg.DataDir, "member", "snap", "received"))
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

func TestAlarmsThatNoComparisonCanClear(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		PassRevisionEpoch(t)
		ctx := boundedContext(t)
		cfg := Config{DataDir: t.TempDir(), Checks: Checks{every: 20 * time.Millisecond}}
		m := soleMember(ctx, t, cfg)
		raise := func(member uint64) {
			_, err := m.backend.Propose(ctx, state.Alarm{Type: pb.AlarmType_CORRUPT, Member: member}.Raise())
			require.NoError(t, err)
		}
		require.NoError(t, putOn(ctx, m, "k", "v"))
		raise(0)
		raise(m.ID())
		raise(0xdead) // reported just after its removal, or left in a restored store
		until(ctx, t, "only the cluster's alarm was left", func() bool { return len(m.alarms.List()) == 1 })
		require.ErrorIs(t, putOn(ctx, m, "k", "v"), state.ErrCorrupt)

		require.NoError(t, m.Stop(ctx))
		cfg.Membership.ForceNewCluster = true
		m = soleMember(ctx, t, cfg)
		require.Empty(t, m.alarms.List())
		requireHealthy(ctx, t, m, true)
	})
}
