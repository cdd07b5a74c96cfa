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
	l.Succeeded()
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

func TestLossIsRepeatedUntilACommitSucceeds(t *testing.T) {
	var l Losses
	flushed := func() error { return nil }
	l.Add(1, client.ErrUncertain)
	require.ErrorIs(t, l.Report("jobs", flushed), client.ErrUncertain)
	l.Add(1, client.ErrNoSpace)
	for range 2 {
		err := l.Report("jobs", flushed)
		require.ErrorContains(t, err, "2 of the accepted jobs failed")
		require.ErrorIs(t, err, client.ErrUncertain)
	}
	require.NoError(t, l.Report("jobs", func() error {
		l.Succeeded()
		return nil
	}))

	l.Add(1, client.ErrNoSpace)
	require.ErrorIs(t, l.Report("jobs", flushed), client.ErrNoSpace)
	require.ErrorIs(t, l.Close("jobs", flushed), client.ErrNoSpace)
	require.NoError(t, l.Close("jobs", flushed))
	require.ErrorIs(t, l.Report("jobs", flushed), client.ErrNoSpace, "a flush after the close")
}
