package election

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestCandidateIsNamedAfterItsCaller(t *testing.T) {
	for name, c := range map[string]struct {
		opts []Option
		id   string
	}{
		"by default":       {nil, "web/1"},
		"with an identity": {[]Option{WithIdentity("primary")}, "primary"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				e := New[string](fixture.Start(t).Client(), "e", c.opts...)
				l, err := e.Campaign(caller.With(t.Context(), caller.Process{Host: "web", PID: 1}), "value")
				require.NoError(t, err)
				leader, err := e.Leader(t.Context())
				require.NoError(t, err)
				require.Equal(t, c.id, leader.ID)
				require.Equal(t, "value", leader.Value)
				require.NoError(t, l.Resign(t.Context()))
			})
		})
	}
}

// The containers of a pod share their host name, and each has a process 1.
func TestCallerCanHaveTheAgentsName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		e := New[string](fixture.Start(t).Client(), "e")
		l, err := e.Campaign(caller.With(t.Context(), caller.Self()), "value")
		require.NoError(t, err)
		leader, err := e.Leader(t.Context())
		require.NoError(t, err)
		require.Equal(t, caller.Self().String(), leader.ID)
		require.NoError(t, l.Resign(t.Context()))
	})
}

func TestCallerIsNoIdentity(t *testing.T) {
	for name, opts := range map[string][]Option{"same caller": nil, "same text as an identity": {WithIdentity("web/1")}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				m := fixture.Start(t)
				ctx, cancel := context.WithCancel(caller.With(t.Context(), caller.Process{Host: "web", PID: 1}))
				e := New[string](m.Client(), "e")
				l, err := e.Campaign(ctx, "first")
				require.NoError(t, err)

				rival := New[string](m.Client(), "e", opts...)
				ended := make(chan error)
				go func() {
					_, err := rival.Campaign(ctx, "second")
					ended <- err
				}()
				bubble.Sleep(time.Second)
				candidates, err := e.Candidates(ctx)
				require.NoError(t, err)
				require.Len(t, candidates, 2)
				require.True(t, l.Valid())

				cancel()
				require.ErrorIs(t, <-ended, context.Canceled)
				require.NoError(t, l.Resign(t.Context()))
			})
		})
	}
}
