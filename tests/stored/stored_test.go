package stored_test

import (
	"context"
	"iter"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/stored"
)

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	testrun.Quiet()
	goleak.VerifyTestMain(m)
}

// forms are the ways in which a release's data comes to a member. Each has a function that returns a data directory.
var forms = map[string]func(*testing.T, archive) string{
	"killed": func(t *testing.T, a archive) string {
		dir := a.extract(t, "killed")
		require.NoFileExists(t, filepath.Join(dir, "member", "wal", "closed"), "a crash leaves the WAL open")
		report := server.Examine(dir)
		require.Greater(t, report.CheckpointIndex, uint64(50))
		require.Greater(t, report.LastIndex, report.CheckpointIndex+50)
		return dir
	},
	"stopped":  func(t *testing.T, a archive) string { return a.extract(t, "stopped") },
	"restored": func(t *testing.T, a archive) string { return a.extract(t, "restored") },
	"snapshot": func(t *testing.T, a archive) string {
		dir := t.TempDir()
		_, err := server.Restore(server.RestoreConfig{Snapshot: a.extract(t, "snapshot.db"), DataDir: dir, BumpRevision: -1})
		require.NoError(t, err)
		return dir
	},
}

// work has a check for each thing that the writer leaves, with the first release that has it.
var work = []struct {
	name, since string
	finish      func(*testing.T, *member)
}{
	{"users", "0.1.0", logIn},
	{"leases", "0.1.0", expireLeases},
	{"counters", "0.1.0", count},
	{"quota", "0.5.0", exceedQuota},
	{"jobs", "0.1.0", finishMail},
	{"crashed worker", "0.1.0", finishCrashedJobs},
	{"packed jobs", "0.1.0", finishPackedJobs},
	{"paused queue", "0.1.0", resumeQueue},
	{"replaced job", "0.8.0", finishReplacedJob},
	{"tenants", "0.9.0", finishTenants},
	{"combined requests", "0.9.0", settleCombined},
	{"cron", "0.1.0", continueCron},
	{"batches", "0.7.0", finishBatches},
	{"retryable batch", "0.8.0", retryBatch},
	{"subscription", "0.1.0", resumeSubscription},
	{"group", "0.1.0", resumeGroup},
	{"crashed member", "0.1.0", finishCrashedMessages},
	{"timeouts", "0.2.0", finishTimedOutMessages},
	{"rate", "0.7.0", takePermits},
	{"barriers", "0.1.0", passBarriers},
	{"locks", "0.1.0", takeOverLocks},
	{"period", "0.3.0", skipDailyRun},
	{"registrations", "0.1.0", expireRegistrations},
}

// Guarantee of server: Upgrades.
func TestDataOfEachRelease(t *testing.T) {
	for _, r := range release.Earlier {
		t.Run(r.Version, func(t *testing.T) {
			t.Parallel()
			a := readArchive(t, r.Version)
			for form := range forms {
				inMember(t, form+"/contents", a, form, requireContents)
			}
			for form := range testrun.Sample(forms, "killed") {
				for _, w := range work {
					if !older(t, r.Version, w.since) {
						inMember(t, form+"/"+w.name, a, form, w.finish)
					}
				}
			}
		})
	}
}

// older reports whether release a came before release b.
func older(t *testing.T, a, b string) bool {
	var versions []string
	for _, r := range release.Earlier {
		versions = append(versions, r.Version)
	}
	versions = append(versions, release.Current.Version)
	require.Subset(t, versions, []string{a, b})
	return slices.Index(versions, a) < slices.Index(versions, b)
}

func requireContents(t *testing.T, m *member) {
	got, err := stored.Read(t.Context(), m.client)
	require.NoError(t, err)
	require.Equal(t, m.written.Keys, got.Keys)
	require.Equal(t, m.written.Leases, got.Leases)
	if m.form == "restored" {
		require.Greater(t, got.Revision, m.written.Revision)
		require.Len(t, got.History, 1)
		return
	}
	require.Equal(t, m.written.Revision, got.Revision)
	require.Equal(t, m.written.History, got.History)
	require.Greater(t, len(got.History), 50)
}

// member is a member of this tree that runs on a copy of a release's data.
type member struct {
	version, form string
	written       stored.Contents // as that release read them
	endpoint      string
	client        *client.Client // of the user root
}

// inMember runs f in a subtest, in virtual time that starts a minute after the data was written.
func inMember(t *testing.T, name string, a archive, form string, f func(*testing.T, *member)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(a.contents.ReadAt) + time.Minute)
			dir := forms[form](t, a)
			report := server.Examine(dir)
			require.Equal(t, server.DirHealthy, report.Condition, "%+v", report)
			m := &member{version: a.version, form: form, written: a.contents, endpoint: start(t, dir)}
			m.client = m.connect(t, "root", "root-password")
			f(t, m)
		})
	})
}

// start starts a member on dir, and returns its endpoint.
func start(t *testing.T, dir string) string {
	clients, peers := memnet.Listen(t), memnet.Listen(t)
	s, err := server.Start(t.Context(), server.Config{
		DataDir:          dir,
		Sockets:          server.Sockets{Client: clients, Peer: peers},
		ListenClientURLs: []string{"http://" + clients.Addr().String()},
		ListenPeerURLs:   []string{"http://" + peers.Addr().String()},
	})
	require.NoError(t, err)
	t.Cleanup(s.Kill)
	select {
	case <-s.Ready():
	case <-s.Done():
		t.Fatalf("the member has ended: %v", s.Err())
	case <-time.After(time.Minute):
		t.Fatal("the member is not ready after a minute")
	}
	return clients.Addr().String()
}

func (m *member) connect(t *testing.T, user, password string) *client.Client {
	c, err := client.New(client.Config{Endpoints: []string{m.endpoint}, Dialer: memnet.Dial, Username: user, Password: password})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// note returns a value that the writer has stored for the tests.
func note[T any](t *testing.T, m *member, name string) T {
	t.Helper()
	item, err := client.NewTyped[T](m.client, "notes/").Get(t.Context(), name)
	require.NoError(t, err)
	return item.Value
}

// within returns a context that ends after d, so that a call which would wait forever fails the test.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// take returns the first n values of seq, or all if there are fewer.
func take[T any](t *testing.T, n int, seq iter.Seq2[T, error]) (values []T) {
	t.Helper()
	for v, err := range seq {
		require.NoError(t, err)
		values = append(values, v)
		if len(values) == n {
			break
		}
	}
	return values
}
