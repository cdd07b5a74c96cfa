package follow

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// response is the next result of a read or of a watch.
type response struct {
	rev      client.Revision
	err      error
	newEpoch bool // the client notices a changed cluster before it returns the response
}

// scriptedSource returns its responses in order, to reads and watches alike.
type scriptedSource struct {
	t         *testing.T
	responses []response
	epoch     uint64
}

func (s *scriptedSource) next() response {
	require.NotEmpty(s.t, s.responses, "one request too many")
	r := s.responses[0]
	s.responses = s.responses[1:]
	if r.newEpoch {
		s.epoch++
	}
	return r
}

func (s *scriptedSource) Epoch() uint64 { return s.epoch }

func (s *scriptedSource) Get(context.Context, string, ...client.GetOption) (*client.GetResult, error) {
	r := s.next()
	return &client.GetResult{Revision: r.rev}, r.err
}

func (s *scriptedSource) WatchBatches(context.Context, string, ...client.WatchOption) iter.Seq2[client.WatchBatch, error] {
	return func(yield func(client.WatchBatch, error) bool) {
		for {
			if r := s.next(); !yield(client.WatchBatch{Revision: r.rev}, r.err) {
				return
			}
		}
	}
}

func TestChangesReadsAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		src := &scriptedSource{t: t, responses: []response{
			{err: client.ErrUnavailable},
			{rev: 50}, {rev: 51}, {err: &client.CompactedError{Wanted: 52, Revision: 58}},
			{rev: 60}, {err: client.ErrClusterChanged, newEpoch: true},
			{rev: 3, newEpoch: true}, // may be from either cluster
			{rev: 2}, {rev: 3}, {rev: 4, newEpoch: true},
			{rev: 1}, {err: client.ErrPermissionDenied},
		}}
		var got []string
		var troubles []error
		for u, err := range Changes(t.Context(), src, Config{Key: "k", Trouble: func(err error) { troubles = append(troubles, err) }}) {
			got = append(got, fmt.Sprint(u.Epoch, u.Revision, u.Reset, err))
		}
		require.Equal(t, []string{
			"0 50 true <nil>", "0 51 false <nil>", "0 60 true <nil>", "2 2 true <nil>", "2 3 false <nil>", "3 1 true <nil>",
			"0 0 false permission denied",
		}, got)
		changed := client.ErrClusterChanged
		require.Equal(t, []error{client.ErrUnavailable, changed, changed, changed}, troubles, "a compaction is no trouble")
	})
}

func TestChangesEndsWithItsContext(t *testing.T) {
	why := errors.New("had enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(why)
	var last error
	for _, last = range Changes(ctx, &scriptedSource{t: t, responses: []response{{err: client.ErrUnavailable}}}, Config{Key: "k"}) {
		require.Error(t, last)
	}
	require.ErrorIs(t, last, context.Canceled)
	require.ErrorIs(t, last, why)
}
