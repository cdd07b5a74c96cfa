package outage

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// Other data has filled the quota, and the messages have one key, so each that fails holds up the rest.
func TestDeadLettersOfOneKeyAtAFullQuota(t *testing.T) {
	const messages = 200
	cases := map[string]struct {
		onStore bool
		fails   func(i int) bool
		handled int64
		deadMax int64
	}{
		"a run of failures in a prefix": {fails: func(i int) bool { return i < 150 }, handled: 50, deadMax: 150},
		"some failures in the store":    {onStore: true, fails: func(i int) bool { return i%4 > 0 }, handled: 50, deadMax: 150},
		"an outage in the store":        {onStore: true, fails: func(i int) bool { return i > 0 }, handled: 1, deadMax: 32},
	}
	for name, c := range testrun.Sample(cases, "a run of failures in a prefix") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := newTeams(t, 8<<20)
				if !c.onStore {
					s.setQuota("a/", prefixBytes)
				}
				topic := s.topic(s.client("a"), "events")
				for i := range messages {
					require.NoError(t, errorOf(topic.Publish(s.ctx, strconv.Itoa(i), pubsub.Key("key"))))
				}
				s.fillWithPuts("a")

				var handled atomic.Int64
				handle := func(_ context.Context, m *message) error {
					if i, _ := strconv.Atoi(m.Value); c.fails(i) {
						return errors.New(strings.Repeat("x", 1000))
					}
					handled.Add(1)
					return nil
				}
				group := s.topic(s.client("a"), "events").Group("group")
				s.start(func(ctx context.Context) error { return group.Run(ctx, handle, pubsub.WithMaxAttempts(1)) })
				s.member.Elapse(5 * time.Second)
				require.Equal(t, c.handled, handled.Load())
				dead, err := group.DeadCount(s.ctx)
				require.NoError(t, err)
				require.LessOrEqual(t, dead, c.deadMax)
			})
		})
	}
}
