package worker

import (
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

type fixedJobs []*job

func (f fixedJobs) all() iter.Seq[*job] { return slices.Values(f) }
func (f fixedJobs) running() int        { return len(f) }

func TestStartTimesAreWrittenForNewLongAttemptsAndAfterErrors(t *testing.T) {
	var written string
	var failLastWrite func()
	s := &startTimes{
		jobs: fixedJobs{
			{item: &schema.Item{Job: "a"}, began: time.Unix(100, 0)},
			{item: &schema.Item{Job: "b"}, began: time.Unix(102, 0)},
			{item: &schema.Item{Job: "expired"}},
		},
		loop: newMailbox(wakeup.New(), nil),
		publish: func(value []byte, failed func()) {
			written = string(value)
			failLastWrite = failed
		},
	}
	writtenAt := func(second int64) string {
		written = ""
		s.upkeep(time.Unix(second, 0))
		return written
	}

	require.Empty(t, writtenAt(104), "no attempt is long")
	require.JSONEq(t, `{"a": 100000}`, writtenAt(105))
	require.Empty(t, writtenAt(109), "the last write is too recent")
	require.JSONEq(t, `{"a": 100000, "b": 102000}`, writtenAt(110))
	require.Empty(t, writtenAt(120), "all times are stored")

	failLastWrite()
	s.loop.runQueued()
	require.JSONEq(t, `{"a": 100000, "b": 102000}`, writtenAt(121))
}
