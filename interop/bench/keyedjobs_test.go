package main

import (
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func listing(t *testing.T, jobs []keyedJob) iter.Seq2[queue.Info, error] {
	return func(yield func(queue.Info, error) bool) {
		for _, j := range jobs {
			encoded, err := keyedCodec{}.Encode(j)
			require.NoError(t, err)
			if !yield(queue.Info{Payload: encoded}, nil) {
				return
			}
		}
	}
}

func TestLedgerAcceptsOnlyTheAcknowledgedJobs(t *testing.T) {
	l := ledger{2, noVersion}
	require.NoError(t, l.checkStored(listing(t, []keyedJob{{0, 2}})))
	for want, jobs := range map[string][]keyedJob{
		"key 0: version 0 is stored": nil,
		"key 0: version 1 is stored": {{0, 1}},
		"key 1: version 1 is stored": {{0, 2}, {1, 1}},
		"key 0 has two jobs":         {{0, 1}, {0, 2}},
		"ordinary job 7":             {{0, 2}, {7, noVersion}},
	} {
		require.ErrorContains(t, l.checkStored(listing(t, jobs)), want)
	}
}
