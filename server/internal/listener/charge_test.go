package listener

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// sharedGate is the gate of a member with authentication.
type sharedGate struct {
	*Gate
	pool *fairshare.Pool
}

func newSharedGate(b Bounds) sharedGate {
	b.HasUsers = func() bool { return true }
	g := New(b, nil)
	return sharedGate{g, fairshare.New(fairshare.Config{Caps: fairshare.Amounts{fairshare.Connections: int64(g.Capacity())}})}
}

func (g sharedGate) newUser() *fairshare.Account { return g.pool.NewAccount(fairshare.AccountConfig{}) }

// connect returns a connection that has sent a request.
func (g sharedGate) connect() *slot {
	s := g.admit(from{addr: "10.0.0.1:1"})
	s.use()
	return s
}

func (g sharedGate) isOpen(s *slot) bool {
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	return !s.released
}

func TestOneAddressMayFillTheMemberByDefault(t *testing.T) {
	g := New(Bounds{}, nil)
	for range DefaultConnections {
		require.Empty(t, g.admit(from{addr: "10.0.0.1:1"}).refusal)
	}
}

func TestUserTakesThePlaceOfTheOldestUnchargedConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newSharedGate(Bounds{Connections: 3})
		user := g.newUser()
		charged, older, newer, late := g.connect(), g.connect(), g.connect(), g.connect()
		require.NoError(t, charged.Charge(user, false))
		require.NoError(t, late.Charge(user, false))
		require.True(t, g.isOpen(older), "it has time to log in")
		time.Sleep(DefaultHandshakeTimeout)
		require.False(t, g.isOpen(older))
		require.Error(t, older.Charge(user, false), "a call may outlast its connection")
		require.Equal(t, Stats{Connections: 3, Refused: 1}, g.Stats())
		for _, s := range []*slot{charged, newer, late} {
			require.True(t, g.isOpen(s))
			s.release()
		}
		require.Zero(t, user.Held(fairshare.Connections))
		require.Zero(t, g.Stats().Connections)
	})
}

func TestFullOverflowTakesTurns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newSharedGate(Bounds{Connections: 1, Overflow: 2})
		g.connect()
		start := time.Now()
		first, second := g.connect(), g.connect()
		require.Zero(t, time.Since(start))
		third := g.connect()
		require.Equal(t, overflowGrace, time.Since(start))
		require.Equal(t, []bool{false, true, true}, []bool{g.isOpen(first), g.isOpen(second), g.isOpen(third)})
	})
}

func TestRootIsNeverRefusedAndKeepsABoundedReserve(t *testing.T) {
	for _, b := range []Bounds{{Connections: 1}, {PerHost: 1}} {
		bubble.Test(t, func(t *testing.T) {
			g := newSharedGate(b)
			require.NoError(t, g.connect().Charge(g.newUser(), false))
			root := g.newUser()
			for i := range reservedMax + 2 {
				s := g.connect()
				require.NoError(t, s.Charge(root, true))
				time.Sleep(DefaultHandshakeTimeout)
				require.Equal(t, i < reservedMax, g.isOpen(s))
			}
		})
	}
}

func TestPerHostLimitsUsersAndDelaysNobody(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newSharedGate(Bounds{PerHost: 1, Overflow: 1})
		start, user := time.Now(), g.newUser()
		first, second := g.connect(), g.connect()
		require.ErrorContains(t, second.Charge(user, false), "--max-connections-per-host")
		require.Contains(t, g.connect().refusal, "--max-connections-per-host")
		require.Zero(t, time.Since(start))
		first.release()
		require.NoError(t, second.Charge(user, false))
	})
}
