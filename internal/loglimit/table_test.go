package loglimit

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

var failure = Failure{Message: "failed", Recovery: "recovered", NeedsSuccess: true}

// output collects lines without their times.
type output struct {
	mu    sync.Mutex
	lines []string
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, line, _ := strings.Cut(strings.TrimSpace(string(p)), " ")
	o.lines = append(o.lines, line)
	return len(p), nil
}

// take returns the lines since its last call.
func (o *output) take() []string {
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	lines := o.lines
	o.lines = nil
	return lines
}

func inBubble(t *testing.T, test func(*testing.T, *Table, *slog.Logger, *output)) {
	bubble.Test(t, func(t *testing.T) {
		table, out := new(Table), new(output)
		defer table.Close()
		test(t, table, table.Limit(slog.New(slog.NewTextHandler(out, nil))), out)
	})
}

func TestFirstThenCountThenRecovery(t *testing.T) {
	inBubble(t, func(t *testing.T, table *Table, root *slog.Logger, out *output) {
		log := root.With("queue", "a")
		for i := range 4 {
			Fail(log, failure, "error", i)
		}
		time.Sleep(Period - time.Nanosecond)
		require.Equal(t, []string{"level=WARN msg=failed queue=a error=0"}, out.take())
		time.Sleep(time.Nanosecond)
		require.Equal(t, []string{"level=WARN msg=failed queue=a error=3 times=3"}, out.take())

		Succeed(root.With("queue", "b"), failure)
		time.Sleep(time.Hour)
		require.Empty(t, out.take(), "silence is no recovery")
		Fail(log, failure, "error", 4)
		require.Equal(t, []string{"level=WARN msg=failed queue=a error=4"}, out.take())

		Succeed(root.With("queue", "a"), failure)
		time.Sleep(Period)
		require.Equal(t, []string{"level=WARN msg=recovered queue=a after=failed total=5"}, out.take())
		require.Zero(t, countSubjects(table, "failed"))
		require.Zero(t, table.awaiting.Load())
	})
}

func TestAlternatingResultsAreOneFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *Table, log *slog.Logger, out *output) {
		for range 80 {
			Fail(log, failure)
			Succeed(log, failure)
			time.Sleep(7 * time.Second)
		}
		lines := out.take()
		require.Len(t, lines, 10)
		require.NotContains(t, strings.Join(lines, "\n"), "recovered")
	})
}

func countSubjects(table *Table, message string) int {
	table.mu.Lock()
	defer table.mu.Unlock()
	return len(table.messages[message])
}

func TestNamesAndMemoryAreBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, table *Table, log *slog.Logger, out *output) {
		for i := range 10_000 {
			Fail(log.With("lock", i), failure, "error", fmt.Sprint("text ", i))
		}
		require.Len(t, out.take(), SubjectsMax+1)
		require.Equal(t, SubjectsMax+1, countSubjects(table, "failed"))
		time.Sleep(Period)
		require.Equal(t, []string{`level=WARN msg=failed lock=9999 error="text 9999" times=9899 includes_other_names=true`}, out.take())
		time.Sleep(patience)
		require.Empty(t, out.take())
		require.Zero(t, countSubjects(table, "failed"))
	})
}

func TestCloseWritesTheLastCount(t *testing.T) {
	inBubble(t, func(t *testing.T, table *Table, log *slog.Logger, out *output) {
		for range 3 {
			log.Error("dropped", "count", 5)
			log.Info("not limited")
		}
		require.Len(t, out.take(), 4)
		table.Close()
		require.Equal(t, []string{"level=ERROR msg=dropped count=10 times=2"}, out.take())
		log.Warn("late")
		log.Warn("late")
		time.Sleep(time.Hour)
		require.Len(t, out.take(), 1)
	})
}

func TestExemptLoggerHasEveryRecordButAttempts(t *testing.T) {
	inBubble(t, func(t *testing.T, table *Table, _ *slog.Logger, out *output) {
		log := table.Limit(Exempt(slog.NewTextHandler(out, nil))).With("queue", "a")
		for range 2 {
			Fail(log, failure, "attempt", 1)
			Fail(log, failure)
		}
		Succeed(log, failure)
		time.Sleep(time.Hour)
		require.Equal(t, []string{"level=WARN msg=failed queue=a", "level=WARN msg=failed queue=a"}, out.take())
	})
}

func TestSuccessDoesNotAllocate(t *testing.T) {
	table := new(Table)
	defer table.Close()
	log := table.Limit(slog.New(slog.NewTextHandler(new(output), nil)))
	Fail(log, failure)
	require.Zero(t, testing.AllocsPerRun(100, func() { Succeed(log, failure) }))
}
