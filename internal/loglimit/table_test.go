package loglimit

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

var failure = Failure{Message: "failed", Recovery: "recovered", NeedsSuccess: true}

// takeLines waits until the bubble is idle, and returns the lines since its last call, without their times.
func takeLines(out *logtest.Recorder) (lines []string) {
	synctest.Wait()
	for line := range strings.Lines(out.Take()) {
		_, withoutTime, _ := strings.Cut(strings.TrimSpace(line), " ")
		lines = append(lines, withoutTime)
	}
	return lines
}

func inBubble(t *testing.T, test func(*testing.T, *Table, *slog.Logger, *logtest.Recorder)) {
	bubble.Test(t, func(t *testing.T) {
		table, out := new(Table), new(logtest.Recorder)
		defer table.Close()
		test(t, table, table.Limit(out.Logger(slog.LevelInfo)), out)
	})
}

func TestFirstThenCountThenRecovery(t *testing.T) {
	inBubble(t, func(t *testing.T, table *Table, root *slog.Logger, out *logtest.Recorder) {
		log := root.With("queue", "a")
		for i := range 4 {
			Fail(log, failure, "error", i)
		}
		time.Sleep(Period - time.Nanosecond)
		require.Equal(t, []string{"level=WARN msg=failed queue=a error=0"}, takeLines(out))
		time.Sleep(time.Nanosecond)
		require.Equal(t, []string{"level=WARN msg=failed queue=a error=3 times=3"}, takeLines(out))

		Succeed(root.With("queue", "b"), failure)
		time.Sleep(time.Hour)
		require.Empty(t, takeLines(out), "silence is no recovery")
		Fail(log, failure, "error", 4)
		require.Equal(t, []string{"level=WARN msg=failed queue=a error=4"}, takeLines(out))

		Succeed(root.With("queue", "a"), failure)
		time.Sleep(Period)
		require.Equal(t, []string{"level=WARN msg=recovered queue=a after=failed total=5"}, takeLines(out))
		require.Zero(t, countSubjects(table, "failed"))
		require.Zero(t, table.awaiting.Load())
	})
}

func TestAlternatingResultsAreOneFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *Table, log *slog.Logger, out *logtest.Recorder) {
		for range 80 {
			Fail(log, failure)
			Succeed(log, failure)
			time.Sleep(7 * time.Second)
		}
		lines := takeLines(out)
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
	inBubble(t, func(t *testing.T, table *Table, log *slog.Logger, out *logtest.Recorder) {
		for i := range 10_000 {
			Fail(log.With("lock", i), failure, "error", fmt.Sprint("text ", i))
		}
		require.Len(t, takeLines(out), SubjectsMax+1)
		require.Equal(t, SubjectsMax+1, countSubjects(table, "failed"))
		time.Sleep(Period)
		require.Equal(t, []string{`level=WARN msg=failed lock=9999 error="text 9999" times=9899 includes_other_names=true`}, takeLines(out))
		time.Sleep(patience)
		require.Empty(t, takeLines(out))
		require.Zero(t, countSubjects(table, "failed"))
	})
}

func TestCloseWritesTheLastCount(t *testing.T) {
	inBubble(t, func(t *testing.T, table *Table, log *slog.Logger, out *logtest.Recorder) {
		for range 3 {
			log.Error("dropped", "count", 5)
			log.Info("not limited")
		}
		require.Len(t, takeLines(out), 4)
		table.Close()
		require.Equal(t, []string{"level=ERROR msg=dropped count=10 times=2"}, takeLines(out))
		log.Warn("late")
		log.Warn("late")
		time.Sleep(time.Hour)
		require.Len(t, takeLines(out), 1)
	})
}

func TestExemptLoggerHasEveryRecordButAttempts(t *testing.T) {
	inBubble(t, func(t *testing.T, table *Table, _ *slog.Logger, out *logtest.Recorder) {
		log := table.Limit(Exempt(slog.NewTextHandler(out, nil))).With("queue", "a")
		for range 2 {
			Fail(log, failure, "attempt", 1)
			Fail(log, failure)
		}
		Succeed(log, failure)
		time.Sleep(time.Hour)
		require.Equal(t, []string{"level=WARN msg=failed queue=a", "level=WARN msg=failed queue=a"}, takeLines(out))
	})
}

func TestSuccessDoesNotAllocate(t *testing.T) {
	table := new(Table)
	defer table.Close()
	log := table.Limit(new(logtest.Recorder).Logger(slog.LevelInfo))
	Fail(log, failure)
	require.Zero(t, testing.AllocsPerRun(100, func() { Succeed(log, failure) }))
}
