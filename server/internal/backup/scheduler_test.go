package backup

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// member writes backups every hour and keeps three. Each holds its number, so that a test sees which ones are left.
type member struct {
	*Scheduler
	cfg     Config
	stop    func()
	written atomic.Int64
	skew    atomic.Int64 // of the wall clock
	full    atomic.Bool
}

func newMember(dir, name string, owner uint64) *member {
	m, ready := new(member), make(chan struct{})
	close(ready)
	m.cfg = Config{
		Dir: dir, Interval: time.Hour, Keep: 3, Name: name, Owner: func() uint64 { return owner }, Ready: ready,
		Now: func() time.Time { return time.Now().Add(time.Duration(m.skew.Load())) }, Logger: slog.New(slog.DiscardHandler),
		Write: func(_ context.Context, path string) error {
			if m.full.Load() {
				return errors.New("no space left")
			}
			return os.WriteFile(path, strconv.AppendInt(nil, m.written.Add(1), 10), 0o600)
		},
	}
	return m
}

// start starts or restarts the member.
func (m *member) start(t *testing.T) *member {
	if m.stop != nil {
		m.stop()
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	m.Scheduler, m.stop = New(m.cfg), func() { cancel(); <-done }
	go func(s *Scheduler) { s.Run(ctx); close(done) }(m.Scheduler)
	t.Cleanup(m.stop)
	synctest.Wait()
	return m
}

func (m *member) kept(t *testing.T) string {
	t.Helper()
	synctest.Wait()
	own, err := readSeries(m.cfg.Dir, m.cfg.Name, m.cfg.Owner())
	require.NoError(t, err)
	var numbers []string
	for _, f := range own.files {
		content, err := os.ReadFile(f.path)
		require.NoError(t, err)
		numbers = append(numbers, string(content))
	}
	return strings.Join(numbers, " ")
}

func TestRestartsKeepTheSchedule(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newMember(filepath.Join(t.TempDir(), "new"), "a", 1).start(t)
		require.Equal(t, "1", m.kept(t))
		for i := range 5 {
			time.Sleep(10 * time.Minute)
			require.Equal(t, Status{Exists: true, Age: time.Duration(i+1) * 10 * time.Minute}, m.start(t).Status())
		}
		require.Equal(t, "1", m.kept(t))
		time.Sleep(10*time.Minute + 3*time.Hour)
		require.Equal(t, "3 4 5", m.kept(t))

		m.stop()
		time.Sleep(10 * time.Hour)
		m.cfg.Keep = 2
		require.Equal(t, "5 6", m.start(t).kept(t))
	})
}

func TestClockJumps(t *testing.T) {
	const year = 365 * 24 * time.Hour
	bubble.Test(t, func(t *testing.T) {
		m := newMember(t.TempDir(), "a", 1).start(t)
		m.skew.Store(int64(year))
		time.Sleep(time.Hour + time.Minute)
		m.skew.Store(int64(-year))
		time.Sleep(3 * time.Hour)
		require.Equal(t, "3 4 5", m.kept(t))
		require.Equal(t, time.Minute, m.Status().Age)

		m.skew.Store(int64(-2 * year)) // the newest is from the future
		require.Equal(t, "4 5 6", m.start(t).kept(t))
		require.Equal(t, "4 5 6", m.start(t).kept(t))
	})
}

// Guarantee of server: Backups.
func TestOnlyOwnFilesAreDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		const own = "a-20000101T000000Z-0000000000000001-000001.db"
		foreign := []string{"backup.db", "backup.db.part", "keep-" + own, own + ".gz", strings.Replace(own, "1-000001", "9-000001", 1) + partSuffix}
		for _, name := range slices.Concat(foreign, []string{strings.Replace(own, "000001.db", "000007.db", 1) + partSuffix}) {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		}
		predecessor := newMember(dir, "a", 2).start(t)
		predecessor.stop()
		a, b := newMember(dir, "a", 1).start(t), newMember(dir, "../b [x]", 3).start(t)
		time.Sleep(4 * time.Hour)
		require.Equal(t, []string{"1", "3 4 5", "3 4 5"}, []string{predecessor.kept(t), a.kept(t), b.kept(t)})
		for _, name := range foreign {
			require.FileExists(t, filepath.Join(dir, name))
		}
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Len(t, entries, len(foreign)+7)
	})
}

// Guarantee of server: Backups.
func TestFailuresKeepOldBackupsAndAreRetried(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newMember(filepath.Join(t.TempDir(), "volume", "backups"), "a", 1).start(t)
		require.Equal(t, Status{Failures: 1}, m.Status())
		require.NoError(t, os.MkdirAll(m.cfg.Dir, 0o700))
		time.Sleep(retryMax + 2*time.Hour)
		require.Equal(t, "1 2 3", m.kept(t))

		m.full.Store(true)
		time.Sleep(5 * time.Hour)
		require.Equal(t, "1 2 3", m.kept(t))
		require.Equal(t, Status{Exists: true, Age: 5 * time.Hour, Failures: 2 + 4*60}, m.Status())
		m.full.Store(false)
		time.Sleep(retryMax)
		require.Equal(t, "2 3 4", m.kept(t))
	})
}

func TestNoBackupBeforeTheMemberHasJoined(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newMember(t.TempDir(), "a", 1).start(t)
		m.stop()
		m.cfg.Ready = nil
		m.start(t)
		time.Sleep(5 * time.Hour)
		require.Equal(t, "1", m.kept(t))
		require.Equal(t, Status{Exists: true, Age: 5 * time.Hour}, m.Status())
	})
}

func TestHungDirectoryDoesNotHoldTheMember(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m, hung := newMember(t.TempDir(), "a", 1), make(chan error)
		defer close(hung)
		m.cfg.Write = func(context.Context, string) error { return <-hung }
		require.False(t, m.start(t).Status().Exists)
		began := time.Now()
		m.stop()
		require.Equal(t, stopGrace, time.Since(began))
	})
}
