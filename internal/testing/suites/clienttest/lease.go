package clienttest

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
)

func testLeaseLife(t *testing.T, h *harness) {
	lease, err := h.Client.Grant(h.Ctx, 59*time.Second+time.Millisecond)
	require.NoError(t, err)
	require.Equal(t, time.Minute, lease.TTL, "rounded up to seconds")
	h.Put("a", "1", client.WithLease(lease.ID))
	h.Put("b", "1", client.WithLease(lease.ID))
	_, err = h.Client.Put(h.Ctx, "b", []byte("2"), client.KeepLease())
	require.NoError(t, err)
	h.Put("c", "1", client.WithLease(lease.ID))
	h.Put("c", "2")

	info, err := h.Client.TimeToLive(h.Ctx, lease.ID)
	require.NoError(t, err)
	require.Equal(t, lease.ID, info.ID)
	require.Equal(t, time.Minute, info.Granted)
	require.LessOrEqual(t, info.TTL, time.Minute)
	require.Equal(t, []string{"a", "b"}, info.Keys)
	ids, err := h.Client.Leases(h.Ctx)
	require.NoError(t, err)
	require.Contains(t, ids, lease.ID)
	again, err := h.Client.KeepAliveOnce(h.Ctx, lease.ID)
	require.NoError(t, err)
	require.Equal(t, lease, again)

	require.NoError(t, h.Client.Revoke(h.Ctx, lease.ID))
	require.Equal(t, "c", h.keys("", client.Prefix()), "keys end with their lease; c had lost it")
	ids, err = h.Client.Leases(h.Ctx)
	require.NoError(t, err)
	require.NotContains(t, ids, lease.ID)
}

func testLeaseErrors(t *testing.T, h *harness) {
	const none = 0x1234
	_, err := h.Client.TimeToLive(h.Ctx, none)
	require.ErrorIs(t, err, client.ErrLeaseNotFound)
	_, err = h.Client.KeepAliveOnce(h.Ctx, none)
	require.ErrorIs(t, err, client.ErrLeaseNotFound)
	require.ErrorIs(t, h.Client.Revoke(h.Ctx, none), client.ErrLeaseNotFound)
	for _, forever := range []time.Duration{9_100_000_000 * time.Second, math.MaxInt64} {
		_, err = h.Client.Grant(h.Ctx, forever)
		require.ErrorIs(t, err, client.ErrLeaseTTLTooLarge)
	}
}

func testSessionKeys(t *testing.T, h *harness) {
	s, err := h.Client.Session(h.Ctx)
	require.NoError(t, err)
	same, err := h.Client.Namespace("other/").Session(h.Ctx)
	require.NoError(t, err)
	require.Same(t, s, same, "views share the client's session")
	require.Equal(t, client.Active, s.State())
	require.Greater(t, s.Remaining(), s.TTL()/2)
	require.NoError(t, s.Err())

	other, err := h.Client.NewSession(h.Ctx, client.SessionTTL(20*time.Second))
	require.NoError(t, err)
	require.NotEqual(t, s.ID(), other.ID())
	require.Equal(t, 20*time.Second, other.TTL())
	h.Put("own", "", client.WithLease(s.ID()))
	h.Put("other", "", client.WithLease(other.ID()))

	require.NoError(t, other.Close(h.Ctx))
	require.NoError(t, other.Close(h.Ctx))
	require.Equal(t, client.Lost, other.State())
	require.Zero(t, other.Remaining())
	require.ErrorIs(t, other.Err(), client.ErrSessionClosed)
	require.NotErrorIs(t, other.Err(), client.ErrSessionLost)
	require.Equal(t, "own", h.keys("", client.Prefix()))

	// The client's session ends with the client.
	leaving := h.NewClient(client.Config{})
	s, err = leaving.Session(h.Ctx)
	require.NoError(t, err)
	h.Put("leaving", "", client.WithLease(s.ID()))
	require.NoError(t, leaving.Close())
	require.ErrorIs(t, context.Cause(s.Context()), client.ErrClosed)
	require.Equal(t, "own", h.keys("", client.Prefix()))
	_, err = leaving.Session(h.Ctx)
	require.ErrorIs(t, err, client.ErrClosed)
}

func testSessionRevoked(t *testing.T, h *harness) {
	c := h.NewClient(client.Config{SessionTTL: 2 * time.Second})
	s, err := c.Session(h.Ctx)
	require.NoError(t, err)
	require.NoError(t, h.Client.Revoke(h.Ctx, s.ID()))
	conformance.Receive(h.Env, s.Context().Done())
	cause := context.Cause(s.Context())
	require.ErrorIs(t, cause, client.ErrSessionLost)
	require.ErrorIs(t, cause, client.ErrSessionRevoked)
	var lost *client.SessionError
	require.ErrorAs(t, cause, &lost)
	require.Equal(t, s.ID(), lost.ID)

	next, err := c.Session(h.Ctx)
	require.NoError(t, err)
	require.NotEqual(t, s.ID(), next.ID(), "the client makes itself a new session")
	require.Equal(t, client.Active, next.State())
}

// testSessionOutlivesTTL proves that renewals arrive: a key of a session with a TTL of two seconds is there for longer
// than a key whose lease nobody renews.
func testSessionOutlivesTTL(t *testing.T, h *harness) {
	s, err := h.Client.NewSession(h.Ctx, client.SessionTTL(2*time.Second))
	require.NoError(t, err)
	abandoned, err := h.Client.Grant(h.Ctx, 4*time.Second)
	require.NoError(t, err)
	h.Put("kept", "", client.WithLease(s.ID()))
	rev := h.Put("abandoned", "", client.WithLease(abandoned.ID))
	for ev, err := range h.Client.Watch(h.Ctx, "", client.Prefix(), client.FromRevision(rev+1)) {
		require.NoError(t, err)
		require.Equal(t, client.EventDelete, ev.Type)
		require.Equal(t, "abandoned", ev.KV.Key)
		break
	}
	require.NoError(t, s.Err()) // a late renewal may have made it Suspect
	require.Equal(t, "kept", h.keys("", client.Prefix()))
	require.NoError(t, s.Close(h.Ctx))
}
