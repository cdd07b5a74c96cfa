package cli

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// stoppedMember returns the data folder of a member that held three keys, and a shell without one that runs.
func stoppedMember(t *testing.T) (sh *shell, dataDir string) {
	t.Helper()
	c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { dataDir = c.DataDir }))
	sh = &shell{t, strings.Join(c.Endpoints(), ",")}
	for _, key := range []string{"a", "b", "c"} {
		sh.must("", "put", key, "value of "+key)
	}
	sh.must("", "del", "b")
	code, _, errOut := sh.run("", "backup", "--data-dir="+dataDir, "--backup-dir="+t.TempDir())
	require.Equal(t, cmdutil.ExitError, code)
	require.Contains(t, errOut, "latchkey snapshot save", "a running member is asked")
	c.Stop(0)
	return sh, dataDir
}

func TestBackupStatusRestore(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh, dataDir := stoppedMember(t)
		dir := filepath.Join(t.TempDir(), "backup")
		file := filepath.Join(dir, "snapshot.db")
		require.Equal(t, "Snapshot saved at "+file+"\n", sh.must("", "backup", "--data-dir="+dataDir, "--backup-dir="+dir))
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Len(t, entries, 1, "nothing else stays")
		status := jsonOf(t, sh.must("", "snapshot", "status", file, "--output=json"))
		require.EqualValues(t, 5, status["revision"])
		require.EqualValues(t, 2, status["total_keys"])
		require.Equal(t, true, status["hashed"])
		require.Contains(t, sh.must("", "snapshot", "status", file, "-w", "table"), "TOTAL KEYS")

		made := filepath.Join(t.TempDir(), "made")
		out := sh.must("", "snapshot", "restore", file, "--data-dir="+made, "--name=m0")
		require.Contains(t, out, "Restored 2 keys")
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.DataDir = made }))
		again := &shell{t, strings.Join(c.Endpoints(), ",")}
		require.Equal(t, "a\nvalue of a\nc\nvalue of c\n", again.must("", "get", "", "--prefix"))
		clock := time.Since(time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)).Microseconds() / 10
		require.InDelta(t, clock, jsonOf(t, again.must("", "put", "d", "", "--output=json"))["revision"], 6e6)

		plain := jsonOf(t, sh.must("", "snapshot", "restore", file, "--data-dir="+made+"2", "--bump-revision=0", "--output=json"))
		require.EqualValues(t, 5, plain["revision"])
		require.EqualValues(t, -1, plain["compact_revision"])
		for _, args := range [][]string{
			{"--bump-revision=0", "--mark-compacted"}, {"--mark-compacted=false"}, {"--bump-revision=-1"}, {"--bump-revision=9223372036854775807"},
		} {
			code, _, errOut := sh.run("", append([]string{"snapshot", "restore", file, "--data-dir=" + made + "3"}, args...)...)
			require.Equal(t, cmdutil.ExitUsage, code, errOut)
		}
		c.Stop(0)
		code, _, errOut := sh.run("", "snapshot", "restore", file, "--data-dir="+made)
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, "not empty")
	})
}

func TestCounterNextAfterARestore(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		file, dir := filepath.Join(t.TempDir(), "snapshot.db"), filepath.Join(t.TempDir(), "restored")
		sh.must("", "counter", "next", "ids")
		sh.must("", "snapshot", "save", file)
		require.Equal(t, "2\n", sh.must("", "counter", "next", "ids"))
		sh.must("", "snapshot", "restore", file, "--data-dir="+dir, "--name=m0")
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.DataDir = dir }))
		sh = &shell{t, strings.Join(c.Endpoints(), ",")}

		code, out, errOut := sh.run("", "counter", "next", "ids")
		require.Equal(t, cmdutil.ExitOK, code)
		require.Contains(t, errOut, `sequence "ids" has jumped`)
		first, err := strconv.ParseInt(strings.TrimSpace(out), 10, 64)
		require.NoError(t, err)
		require.Greater(t, first, int64(2))
		require.Equal(t, fmt.Sprintln(first+1), sh.must("", "counter", "next", "ids"))
	})
}

// fakeMaintenance sends a file as a snapshot, and responds to reads at a revision.
type fakeMaintenance struct {
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedKVServer
	data     []byte
	revision int64
	alarms   []string
}

func (f *fakeMaintenance) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: f.revision}}, nil
}

func (f *fakeMaintenance) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Leader: 1, DbSize: int64(len(f.data)), Errors: f.alarms}, nil
}

func (f *fakeMaintenance) Snapshot(_ *pb.SnapshotRequest, to grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	for rest := f.data; len(rest) > 0; {
		part := rest[:min(max(len(rest)-32, 32), 32<<10)] // the hash is a part of its own
		rest = rest[len(part):]
		if err := to.Send(&pb.SnapshotResponse{Blob: part, RemainingBytes: uint64(max(0, len(rest)-32)), Version: "3.7.0"}); err != nil {
			return err
		}
	}
	return nil
}

func serveSnapshot(t *testing.T, data []byte) *shell {
	t.Helper()
	return serveFake(t, &fakeMaintenance{data: data})
}

func serveFake(t *testing.T, fake *fakeMaintenance) *shell {
	t.Helper()
	l := memnet.Listen(t)
	s := grpc.NewServer()
	pb.RegisterMaintenanceServer(s, fake)
	pb.RegisterKVServer(s, fake)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.Serve(l)
	}()
	t.Cleanup(func() {
		s.Stop()
		<-done
	})
	return &shell{t, l.Addr().String()}
}

// What is saved is whole and verified, or not there at all; what was there before stays.
func TestSnapshotSave(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		sh, dataDir := stoppedMember(t)
		dir := t.TempDir()
		sh.must("", "backup", "--data-dir="+dataDir, "--backup-dir="+dir)
		good, err := os.ReadFile(filepath.Join(dir, "snapshot.db"))
		require.NoError(t, err)
		flipped := bytes.Clone(good)
		flipped[len(good)/2] ^= 1
		file := filepath.Join(t.TempDir(), "s.db")
		zeros := sha256.Sum256(make([]byte, 4096))

		require.Equal(t, "Snapshot saved at "+file+"\n", serveSnapshot(t, good).must("", "snapshot", "save", file))
		saved, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Equal(t, good, saved)
		for name, c := range map[string]struct {
			data []byte
			text string
		}{
			"cut": {good[:len(good)-512], "truncated"}, "no hash": {good[:len(good)-32], "truncated"}, "flipped": {flipped, "checksum"}, "nothing": {nil, "truncated"},
			"no database": {append(make([]byte, 4096), zeros[:]...), "not a snapshot"},
		} {
			code, _, errOut := serveSnapshot(t, c.data).run("", "snapshot", "save", file)
			require.Equal(t, cmdutil.ExitError, code, name)
			require.Contains(t, errOut, c.text, name)
		}
		code, _, _ := sh.run("", "snapshot", "save", file, "--timeout=100ms")
		require.Equal(t, cmdutil.ExitError, code, "nobody there")
		code, _, errOut := sh.run("", "snapshot", "save", file, "--endpoints="+memnet.Addr(t)+","+memnet.Addr(t))
		require.Equal(t, cmdutil.ExitUsage, code, errOut)

		entries, err := os.ReadDir(filepath.Dir(file))
		require.NoError(t, err)
		require.Len(t, entries, 1, "nothing half made stays")
		saved, err = os.ReadFile(file)
		require.NoError(t, err)
		require.Equal(t, good, saved)
	})
}

func TestSnapshotAsAStream(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "put", "k", "v")
		snapshot := sh.must("", "snapshot", "save", "-")
		dir := t.TempDir()
		for input, want := range map[string]string{"": "the input is empty", snapshot[:len(snapshot)-512]: "SHA-256"} {
			code, _, errOut := sh.run(input, "snapshot", "restore", "-", "--data-dir="+dir)
			require.Equal(t, cmdutil.ExitError, code)
			require.Contains(t, errOut, want)
		}
		require.Contains(t, sh.must(snapshot, "snapshot", "restore", "-", "--data-dir="+dir), "Restored 1 keys")
		left, err := filepath.Glob(filepath.Join(dir, "*"))
		require.NoError(t, err)
		require.Equal(t, []string{filepath.Join(dir, "LOCK"), filepath.Join(dir, "member")}, left)

		code, _, errOut := serveSnapshot(t, []byte(snapshot[:len(snapshot)-32])).run("", "snapshot", "save", "-")
		require.Equal(t, cmdutil.ExitError, code, errOut)
	})
}

func TestRestoreReadsTheServersSettings(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "s.db")
		newShell(t).must("", "snapshot", "save", file)
		restore := func(env []string, args ...string) map[string]any {
			t.Helper()
			code, out, errOut := runApp(t, env, append([]string{"snapshot", "restore", file, "--output=json"}, args...)...)
			require.Equal(t, cmdutil.ExitOK, code, errOut)
			made := jsonOf(t, out)
			require.NoError(t, os.RemoveAll(fmt.Sprint(made["data_dir"])))
			return made
		}
		const peers = "a=http://10.0.0.1:2380,b=http://10.0.0.2:2380"
		dir := filepath.Join(t.TempDir(), "data")
		want := restore(nil, "--name=a", "--data-dir="+dir, "--initial-cluster="+peers, "--initial-cluster-token=shop")
		env := []string{
			"ETCD_NAME=a", "ETCD_DATA_DIR=" + dir, "ETCD_INITIAL_CLUSTER=" + peers, "LATCHKEY_INITIAL_CLUSTER_TOKEN=shop",
			"ETCD_INITIAL_ADVERTISE_PEER_URLS=http://10.0.0.1:2380", "ETCD_HEARTBEAT_INTERVAL=not for a restore",
		}
		require.Equal(t, want, restore(env))

		config := filepath.Join(t.TempDir(), "latchkey.yaml")
		text := fmt.Sprintf("name: a\ndata-dir: %s\ninitial-cluster: %s\ninitial-cluster-token: shop\n", dir, peers)
		require.NoError(t, os.WriteFile(config, []byte(text), 0o600))
		require.Equal(t, want, restore([]string{"ETCD_NAME=hidden"}, "--config-file="+config))
		require.Equal(t, dir+"2", restore([]string{"ETCD_CONFIG_FILE=" + config}, "--data-dir="+dir+"2")["data_dir"], "a flag wins")
		_, out, _ := runApp(t, nil, "snapshot", "restore", file, "--config-file="+config)
		require.Contains(t, out, "Start it with: latchkey server --config-file="+config+"\n")
		require.NoError(t, os.RemoveAll(dir))

		require.Equal(t, want["cluster_id"], restore(env, "--name=b", "--data-dir="+dir)["cluster_id"], "another member")
		require.EqualValues(t, 1, restore(env, "--initial-cluster=a=http://10.0.0.9:2380")["members"], "another address")
		require.Equal(t, restore(nil, "--data-dir="+dir, "--initial-advertise-peer-urls=http://10.0.0.1:2380"),
			restore([]string{"ETCD_LISTEN_PEER_URLS=http://10.0.0.1:2380"}, "--data-dir="+dir), "a single member")

		code, _, errOut := runApp(t, []string{"ETCD_DISCOVERY_SRV=example.com"}, "snapshot", "restore", file, "--data-dir="+dir)
		require.Equal(t, cmdutil.ExitUsage, code)
		require.Contains(t, errOut, "list them in --initial-cluster")
	})
}

func TestRestoreWarnsOfSettingsThatChangeTheMembers(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t)
		file := filepath.Join(t.TempDir(), "s.db")
		sh := &shell{t, c.Endpoints()[0]}
		sh.must("", "put", "k", "v")
		sh.must("", "snapshot", "save", file)
		notes := func(members []string, flags ...string) string {
			env := []string{"ETCD_NAME=m0", "ETCD_DATA_DIR=" + t.TempDir(), "ETCD_INITIAL_CLUSTER=" + strings.Join(members, ",")}
			code, _, errOut := runApp(t, env, append([]string{"snapshot", "restore", file}, flags...)...)
			require.Equal(t, cmdutil.ExitOK, code, errOut)
			return errOut
		}
		var m []string
		for i := range 3 {
			m = append(m, c.Config(i).Name+"="+c.Config(i).ListenPeerURLs[0])
		}
		for _, stale := range [][]string{nil, m[:1], m[:2], {m[0], m[1], "m2=http://127.0.0.1:1"}, {m[0], m[1], m[2], "m3=http://127.0.0.1:1"}} {
			require.Contains(t, notes(stale), "but the snapshot has "+strings.Join(m, ","), stale)
		}
		require.Empty(t, notes([]string{m[2], m[0], m[1]}))
		require.Empty(t, notes(m, "--initial-cluster="+m[0]), "the flag is the operator's choice")
		require.Contains(t, notes(m, "--bump-revision=0"), "misses writes")
	})
}

func TestDoctorNamesARestoreInsideAMember(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh, dataDir := stoppedMember(t)
		backup := t.TempDir()
		inner := filepath.Join(dataDir, "new")
		sh.must("", "backup", "--data-dir="+dataDir, "--backup-dir="+backup)
		sh.must("", "snapshot", "restore", filepath.Join(backup, "snapshot.db"), "--data-dir="+inner)
		out := sh.must("", "doctor", dataDir)
		require.Contains(t, out, inner+" is another data directory")
		require.NotContains(t, out, "Start the member")
	})
}
