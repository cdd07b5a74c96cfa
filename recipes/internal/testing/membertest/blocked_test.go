package membertest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// blockedLog is a handler that does not return until the channel is closed, like one that writes to a full pipe.
type blockedLog chan struct{}

func (blockedLog) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }
func (b blockedLog) WithAttrs([]slog.Attr) slog.Handler         { return b }
func (b blockedLog) WithGroup(string) slog.Handler              { return b }

func (b blockedLog) Handle(context.Context, slog.Record) error {
	<-b
	return nil
}

func TestBlockedLogStopsNeitherExpiryNorRecovery(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, member, log := t.Context(), fixture.Start(t), make(blockedLog)
		defer close(log)
		c, cut := member.ClientWith(client.Config{Logger: slog.New(log)})
		first := must(lock.New(c, "first").Acquire(ctx))
		second := must(lock.New(c, "second", lock.WithSession(must(c.NewSession(ctx)))).Acquire(ctx))

		cut(30 * time.Second)
		member.Elapse(20 * time.Second)
		require.Error(t, first.Context().Err())
		require.Error(t, second.Context().Err())
		require.Error(t, c.Trouble())

		member.Elapse(time.Minute)
		require.NoError(t, c.Trouble())
		must(lock.New(c, "first").Acquire(ctx))
	})
}

func TestLoggingDoesNotSlowCloseWithoutAConnection(t *testing.T) {
	var took []time.Duration
	for _, handler := range []slog.Handler{slog.DiscardHandler, slog.NewTextHandler(new(logtest.Recorder), nil)} {
		bubble.Test(t, func(t *testing.T) {
			member := fixture.Start(t)
			c, cut := member.ClientWith(client.Config{Logger: slog.New(handler)})
			must(c.Session(t.Context()))
			cut(time.Minute)
			member.Elapse(100 * time.Millisecond) // not yet an outage
			began := time.Now()
			require.NoError(t, c.Namespace("a/").Close())
			took = append(took, time.Since(began))
		})
	}
	require.Equal(t, took[0], took[1])
}
