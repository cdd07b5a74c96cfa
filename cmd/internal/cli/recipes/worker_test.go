package recipes

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/push"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

type writtenLines chan string

func (w writtenLines) Write(line []byte) (int, error) {
	w <- string(line)
	return len(line), nil
}

func TestOverdueTaskIsReportedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		notes := make(writtenLines, 100)
		run := func(handler context.Context, id string, timeout, takes time.Duration) {
			w := &worker{recipe: recipe{noun: "job"}, timeout: timeout, errOut: notes}
			_, cancel := w.withTimeout(handler, handler, task{Event: push.Event{ID: id}})
			defer cancel()
			time.Sleep(takes)
		}
		own, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		run(own, "own", 0, time.Hour)
		run(t.Context(), "limited", 2*time.Hour, time.Hour)
		run(t.Context(), "short", 0, overdueAfter-time.Second)
		run(t.Context(), "hung", 0, time.Hour)
		require.Len(t, notes, 1)
		require.Contains(t, <-notes, "job hung is still running after 5m0s")
	})
}
