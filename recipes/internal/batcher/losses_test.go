package batcher

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

func TestLossesAreReportedToEveryFlushThatCoversThem(t *testing.T) {
	var l Losses
	flushed := func() error { return nil }
	require.NoError(t, l.Report("jobs", flushed))
	l.Add(2, client.ErrNoSpace)
	l.Add(1, client.ErrUncertain)
	l.Add(1, client.ErrClosed)
	require.Equal(t, context.Canceled, l.Report("jobs", func() error { return context.Canceled }))
	err := l.Report("jobs", func() error {
		require.ErrorIs(t, l.Report("jobs", flushed), client.ErrUncertain, "a flush that overlaps this one")
		return nil
	})
	require.ErrorContains(t, err, "4 of the accepted jobs failed")
	require.NoError(t, l.Report("jobs", flushed))
	l.Add(1, client.ErrNoSpace)
	require.ErrorIs(t, l.Report("jobs", flushed), client.ErrNoSpace)
}
