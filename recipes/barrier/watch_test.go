package barrier

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

// The process that runs an action has learned of it by the answer to its own request. What
// its watch tells afterwards of the time before does not end the action; what came later
// does.
func TestOldRecordEndsNoAction(t *testing.T) {
	ctx, end := context.WithCancelCause(t.Context())
	tr := &tracker{changed: make(chan struct{}), actionRun: &actionRun{rev: 7, end: end}}
	tr.observe(&record{}, 5, 5)
	tr.observe(nil, 6, 6)
	tr.observe(&record{}, 7, 7)
	tr.observe(&record{}, 7, 9) // read again
	require.NoError(t, ctx.Err())
	tr.observe(&record{}, 10, 10)
	require.Equal(t, ErrBroken, context.Cause(ctx))
}

// This process has seen that the phaser is broken, and the member has not been told yet. It
// waits for that, and neither asks again and again nor overlooks that its caller gives up.
func TestArriveAtBrokenPhaser(t *testing.T) {
	tr := newTracker("job")
	sw := &sharedWatch{name: "job", tracker: tr}
	m := &member{watch: sw, id: "1", mu: &tr.mu, state: memberState{created: 3}}
	m.ctx, m.cancel = context.WithCancelCause(t.Context())
	tr.members[m.id] = m
	rec := &record{terms: terms{Recipe: phaser}, Broken: &broken{Reason: reasonLost}}
	tr.learn(view{rec: rec, rev: 5, at: 5})

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := (&Registered{member: m}).Arrive(ctx)
	require.ErrorIs(t, err, context.Canceled)
	tr.observe(rec, 5, 5)
	_, err = (&Registered{member: m}).Arrive(t.Context())
	require.ErrorIs(t, err, ErrBroken)
}
