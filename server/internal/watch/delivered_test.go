package watch

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

// withholding is a sink that takes no events. It maps watchers to their reported progress.
type withholding map[int64]int64

func (withholding) Events(*Batch) error        { return io.EOF }
func (withholding) Compacted(_, _ int64) error { return io.EOF }

func (w withholding) Progress(id, revision int64) error {
	w[id] = revision
	return nil
}

func TestReportDeliveredStopsBeforeUnsentEvents(t *testing.T) {
	const idle, queued, lost, lagging, future = 1, 2, 3, 4, 5
	l := defaultLimits()
	l.QueueEvents = 2
	w := newWorld(1<<20, &l)
	s := w.hub.NewStream()
	defer s.Close()
	for _, r := range []Request{
		{ID: idle, Range: Range{Start: "idle"}},
		{ID: queued, Range: Range{Start: "a"}},
		{ID: lost, Range: Range{Start: "b"}},
		{ID: lagging, Range: Range{Start: "a"}, Start: 1},
		{ID: future, Range: Range{Start: "idle"}, Start: 100},
	} {
		_, _, err := s.Create(r)
		require.NoError(t, err)
	}
	w.apply(put("other", ""), put("a", ""), put("a", ""), put("b", ""), put("a", ""))
	w.hub.dispatchAll()
	sink := withholding{}
	require.NoError(t, s.ReportDelivered(sink))
	require.Equal(t, withholding{idle: 6, queued: 2, lost: 4}, sink)

	clear(sink)
	_, err := s.Step(sink)
	require.ErrorIs(t, err, io.EOF)
	require.NoError(t, s.ReportDelivered(sink))
	require.Equal(t, withholding{idle: 6, lost: 4}, sink)
}

// accepting is a withholding that takes events.
type accepting struct{ withholding }

func (accepting) Events(*Batch) error { return nil }

func TestReportDeliveredOmitsTheRevisionOfTheLastEvent(t *testing.T) {
	w := newWorld(1<<20, new(defaultLimits()))
	s := w.hub.NewStream()
	defer s.Close()
	_, _, err := s.Create(Request{ID: 1, Range: Range{Start: "a"}})
	require.NoError(t, err)
	sink := accepting{withholding{}}
	reportAfter := func(key string) withholding {
		w.apply(put(key, ""))
		w.hub.dispatchAll()
		_, err := s.Step(sink)
		require.NoError(t, err)
		require.NoError(t, s.ReportDelivered(sink))
		return sink.withholding
	}
	require.Empty(t, reportAfter("a"))
	require.Equal(t, withholding{1: 3}, reportAfter("other"))
}
