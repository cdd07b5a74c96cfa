package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// Guarantee of agent: The same recipes.
func TestGateHoldsCallersBack(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(204, "GET gate/schema?wait=0", "")
		gate := barrier.NewGate(c.c, "schema")
		require.NoError(t, gate.Hold(t.Context()))
		s.refused(errHeld, "GET gate/schema?wait=0", "")
		require.Contains(t, s.refused(errHeld, "GET gate/schema?wait=2s", "").Detail, `gate "schema" is closed`)
		waiter := s.waiter("GET gate/schema")
		c.Elapse(time.Minute)
		require.Empty(t, waiter)
		require.NoError(t, gate.Open(t.Context()))
		await(t, waiter, 204)
	})
}

// enterWithGo returns a party of the stream, and one in Go.
func (c *cluster) enterWithGo(p *peer) (received, *barrier.Inside) {
	p.order("enter", "import", "query", "parties=2")
	p.expectNothing(time.Second)
	inside, err := barrier.NewDouble(c.c, "import", 2, barrier.WithMember("go")).Enter(c.t.Context())
	require.NoError(c.t, err)
	return p.expect(eventHeld), inside
}

// Guarantee of agent: The same recipes.
func TestPartiesStartAndFinishTogether(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		party, inside := c.enterWithGo(p)
		require.Equal(t, arrival{Index: 0, Parties: 2, Members: []string{"web-1/4711", "go"}}, party.Arrival)
		require.EqualValues(t, inside.Token(), party.Token)
		s.refused(errInvalid, "POST complete/"+party.Receipt, "")

		p.on(party.N, "leave")
		p.expectNothing(10 * settleTimeout)
		again := s.waiter("POST leave/" + party.Receipt)
		require.NoError(t, inside.Leave(t.Context()))
		p.done(party.N, 204)
		await(t, again, 204)
	})
}

func TestPartyThatDoesNotLeaveBreaksTheBarrier(t *testing.T) {
	for reason, end := range map[string]func(*peer, int64){
		"disk is full":      func(p *peer, n int64) { p.on(n, "fail", "data", "disk is full", "traceback", "line 7") },
		"without finishing": func(p *peer, n int64) { p.on(n, "release") },
		"connection closed": func(p *peer, _ int64) { p.disconnect() },
	} {
		t.Run(reason, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				p := c.sidecar(Config{}).connect()
				party, inside := c.enterWithGo(p)
				end(p, party.N)
				err := inside.Leave(t.Context())
				require.ErrorIs(t, err, barrier.ErrBroken)
				require.ErrorContains(t, err, reason)
				require.NotContains(t, err.Error(), "line 7")
			})
		})
	}
}

func TestPartyLearnsThatAnotherHasFailed(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		working, inside := c.enterWithGo(p)
		require.NoError(t, inside.Fail(t.Context(), nil))
		require.True(t, p.expect(eventLost).Broken)
		p.on(working.N, "leave")
		require.Equal(t, "urn:latchkey:broken", p.done(working.N, 409).Body.Type)

		leaving, inside := c.enterWithGo(p)
		p.on(leaving.N, "leave")
		p.expectNothing(time.Second)
		require.NoError(t, inside.Fail(t.Context(), nil))
		require.Equal(t, "urn:latchkey:broken", p.done(leaving.N, 409).Body.Type)
	})
}

func TestPartyThatGivesUpDoesNotCount(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		require.Contains(t, s.refused(errHeld, "POST enter/import?parties=2&wait=1s", "").Detail, "needs 2 parties, and has 0")
		first := s.waiter("POST enter/import?parties=2&member=first")
		c.Elapse(time.Second)
		s.refused(errConflict, "POST enter/import?parties=3", "")
		s.refused(errInvalid, "POST enter/other?parties=5000", "")
		second := s.do(200, "POST enter/import?parties=2&member=second", "").next()
		require.Equal(t, arrival{Index: 1, Parties: 2, Members: []string{"first", "second"}}, second.Arrival)
		await(t, first, 200)
	})
}

func TestStoppedAgentEndsTheWaitOfAPartyThatLeaves(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		party, inside := c.enterWithGo(p)
		p.on(party.N, "leave")
		p.expectNothing(time.Second)
		s.exit(time.Second)
		p.done(party.N, 504)
		require.NoError(t, inside.Leave(t.Context()), "the party had finished")
	})
}

func TestSilentCallerDoesNotCountAsAParty(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		silent := s.connect()
		silent.order("enter", "import", "query", "parties=2&member=silent")
		silent.expectNothing(time.Second)
		silent.block(true)
		c.Elapse(lateAfter + time.Second)

		other := s.connect() // or the same caller, which has given up on its connection
		other.order("enter", "import", "query", "parties=2&member=other")
		other.expectNothing(time.Minute)
		silent.block(false)
		require.Equal(t, []string{"other", "silent"}, silent.expect(eventHeld).Arrival.Members)
		other.expect(eventHeld)
	})
}
