package admin

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
	"github.com/latchkey-go/latchkey/server"
)

func TestMemberOutput(t *testing.T) {
	for name, r := range map[string]cmdutil.Answer{
		"member-list": membersAnswer([]client.Member{
			{ID: 0x8e9e05c52164694d, Name: "a", PeerURLs: []string{"http://10.0.0.1:2380"}, ClientURLs: []string{"http://10.0.0.1:2379", "http://a:2379"}},
			{ID: 7, PeerURLs: []string{"http://10.0.0.2:2380"}, Learner: true},
		}),
		"status": statusAnswer([]client.Status{
			{Endpoint: "10.0.0.1:2379", ClusterID: 3, MemberID: 1, Leader: 1, Version: "3.7.0", Revision: 12, Term: 2, Index: 40, Applied: 39, Size: 20480, SizeInUse: 4096,
				LatchkeyVersion: "0.3.0", ClusterVersion: 3, BackupInterval: time.Hour, Certificates: []client.CertificateExpiry{
					{Use: "clients", NotAfter: time.Unix(4200000000, 0)}, {Use: "members-ca", NotAfter: time.Unix(4100000000, 0)},
				}, Accounts: []client.AccountUsage{{User: "a,\x1b", MemoryBytes: 3 << 20, Watches: 800, Refusals: 2}, {User: "b", Leases: 5}}},
			{Endpoint: "10.0.0.2:2379", ClusterID: 3, MemberID: 2, Version: "3.7.0", Revision: 12, Term: 2, Index: 40, Applied: 40, Size: 999, Errors: []string{"no leader"}},
		}),
	} {
		clitest.GoldenAnswer(t, name, func(string) cmdutil.Answer { return r })
	}
}

func TestDoctorOutput(t *testing.T) {
	x := server.Examination{
		DataDir: "a.latchkey", Condition: server.DirDamaged, ClusterID: 3, MemberID: 0xabc, Members: 1, Revision: 42, CheckpointIndex: 7, LastIndex: 0,
		Findings: []server.Finding{
			{Severity: server.SeverityOK, Part: "lock", Text: "no process has the directory open"},
			{Severity: server.SeverityError, Part: "log", Text: "it is damaged", File: "a.latchkey/member/wal/1.wal", Offset: 512},
		},
		Advice: "Restore a snapshot.",
	}
	for _, output := range []string{"simple", "table", "json"} {
		var out bytes.Buffer
		a := &app{&cmdutil.App{Out: &out, Output: output}}
		require.NoError(t, a.Print(doctorAnswer(x)))
		clitest.Golden(t, filepath.Join("testdata", "doctor."+output+".txt"), out.Bytes())
	}
}

// TestOutputOfAdministration prints the answers about users and members in each form.
func TestOutputOfAdministration(t *testing.T) {
	sick := errors.New("get at 10.0.0.2:2379: unavailable")
	checks := []healthCheck{
		{endpoint: "10.0.0.1:2379", took: 1234567 * time.Nanosecond}, {endpoint: "10.0.0.2:2379", took: 5 * time.Second, err: sick},
	}
	members := []memberHealth{
		{client.Member{ID: 0x8e9e05c52164694d, Name: "a"}, checks[0]},
		{client.Member{ID: 7, Name: "b"}, checks[1]},
		{client.Member{ID: 8, Name: "c"}, checks[0]},
		{client.Member{ID: 9}, healthCheck{err: errors.New("it has not started yet")}},
	}
	roles := []rolePermissions{
		{"reader", []client.Permission{
			{Access: client.Read, Key: "greeting"}, {Access: client.Read, Key: "config/", End: "config0"},
			{Access: client.Write, Key: "a", End: "m"}, {Access: client.ReadWrite, Key: "x", End: "\x00"},
			{Access: client.ReadWrite, Key: "\x00", End: "\x00"}, {Access: client.Read, Key: "\xff\n"},
		}},
		{"nothing", nil},
	}
	for name, r := range map[string]cmdutil.Answer{
		"user-get":       userAnswer("alice", []string{"reader", "writer"}),
		"user-get-none":  userAnswer("bob", nil),
		"user-list":      namesAnswer("users", []string{"alice", "root"}),
		"user-add":       doneAnswer("user", "alice", "user %s created\n"),
		"role-get":       permissionsAnswer(roles),
		"auth-status":    authAnswer(client.AuthStatus{Enabled: true, Revision: 7}),
		"health":         healthAnswer(checks, nil),
		"cluster-health": clusterHealthAnswer(members, health.Unhealthy),
		"alarm-list": alarmsAnswer([]client.Alarm{
			{Member: 7, Type: client.AlarmNoSpace}, {Member: 8, Type: client.AlarmCorrupt},
		}),
		"hashkv": hashAnswer([]client.KVHash{
			{Endpoint: "10.0.0.1:2379", Hash: 4022250974, Revision: 12, Compact: -1},
		}),
	} {
		clitest.GoldenAnswer(t, name, func(string) cmdutil.Answer { return r })
	}
}

func TestSnapshotOutput(t *testing.T) {
	info := server.SnapshotInfo{
		Origin: "etcd", Version: "3.7.0", Hash: 0x1234abcd, Revision: 1_000_000_042, CompactRevision: -1, Keys: 17, Leases: 2, Bytes: 20480, Hashed: true,
	}
	for name, r := range map[string]cmdutil.Answer{
		"snapshot-status": snapshotAnswer(info),
		"snapshot-save":   savedAnswer("backup.db", info),
		"snapshot-restore": restoredAnswer(server.Restored{
			Name: "a", DataDir: "a.latchkey", ClusterID: 3, MemberID: 0xabc, Members: 3, Snapshot: info, Revision: 2_000_000_042, CompactRevision: 2_000_000_042,
		}, "--name=a --data-dir=a.latchkey"),
	} {
		for _, output := range []string{"simple", "table", "json"} {
			var out bytes.Buffer
			a := &app{&cmdutil.App{Out: &out, Output: output}}
			require.NoError(t, a.Print(r))
			clitest.Golden(t, filepath.Join("testdata", name+"."+output+".txt"), out.Bytes())
		}
	}
}
