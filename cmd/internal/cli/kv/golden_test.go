package kv

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

// TestOutput prints one of each answer in each form; testdata has the result.
func TestOutput(t *testing.T) {
	kvs := []client.KV{
		{Key: "config/a", Value: []byte("1"), CreateRevision: 2, ModRevision: 5, Version: 3, Lease: 0x694d77aa9e38260f},
		{Key: "config/bé", Value: []byte("two\nlines"), CreateRevision: 7, ModRevision: 7, Version: 1},
		{Key: "\xff", Value: []byte{0, 0xfe}, CreateRevision: 9, ModRevision: 12, Version: 2},
	}
	get := &client.GetResult{Revision: 12, KVs: kvs, Count: 5, More: true}
	event := func(e client.Event) func(string) cmdutil.Answer {
		return func(output string) cmdutil.Answer { return eventAnswer(e, output, false) }
	}
	keys := func(res *client.GetResult, flags getFlags) func(string) cmdutil.Answer {
		return func(output string) cmdutil.Answer { return getAnswer(res, flags, output) }
	}
	always := func(r cmdutil.Answer) func(string) cmdutil.Answer { return func(string) cmdutil.Answer { return r } }
	txn := &txnRequest{success: make([]txnOp, 3), failure: []txnOp{{get: getFlags{keysOnly: true}}}}
	lease := client.LeaseInfo{ID: 0x12ab, TTL: 41500 * time.Millisecond, Granted: time.Minute, Keys: []string{"a", "b"}}
	tests := []struct {
		name string
		make func(output string) cmdutil.Answer
	}{
		{"get", keys(get, getFlags{})},
		{"get-keys-only", keys(get, getFlags{keysOnly: true})},
		{"get-value-only", keys(get, getFlags{valueOnly: true})},
		{"get-nothing", keys(&client.GetResult{Revision: 12}, getFlags{})},
		{"put", always(putAnswer(&client.PutResult{Revision: 13}))},
		{"del", always(deleteAnswer(&client.DeleteResult{Revision: 14, Deleted: 3}))},
		{"txn-success", always(txn.answer(&client.TxnResult{Succeeded: true, Revision: 15, Results: []client.OpResult{
			{Put: &client.PutResult{Revision: 15}}, {Get: get}, {Delete: &client.DeleteResult{Revision: 15, Deleted: 1}},
		}}))},
		{"txn-failure", always(txn.answer(&client.TxnResult{Revision: 15, Results: []client.OpResult{{Get: get}}}))},
		{"watch-put", event(client.Event{Type: client.EventPut, KV: kvs[0]})},
		{"watch-delete", event(client.Event{Type: client.EventDelete, KV: client.KV{Key: "config/a", ModRevision: 16}})},
		{"lease-grant", always(leaseAnswer(lease, "lease %s granted with TTL(%ds)\n"))},
		{"lease-timetolive", always(timeToLiveAnswer(lease, false))},
		{"lease-timetolive-keys", always(timeToLiveAnswer(lease, true))},
		{"lease-list", always(leaseListAnswer([]client.LeaseID{1, 0x694d77aa9e38260f}))},
	}
	for _, tt := range tests {
		clitest.GoldenAnswer(t, tt.name, tt.make)
	}
}

func TestDirectoryOutput(t *testing.T) {
	for name, r := range map[string]cmdutil.Answer{
		"rm": removeAnswer(&client.DeleteResult{Revision: 14, Deleted: 1, Prev: []client.KV{
			{Key: "/testdir/testkey", Value: []byte("Hello"), CreateRevision: 2, ModRevision: 5, Version: 3},
		}}),
		"ls":         lsAnswer([]string{"/config/", "/greeting", "/\xff"}, 12),
		"ls-nothing": lsAnswer(nil, 12),
	} {
		clitest.GoldenAnswer(t, name, func(string) cmdutil.Answer { return r })
	}
}

// What an environment cannot hold is left out of it.
func TestEventEnv(t *testing.T) {
	env := eventEnv([]string{"A=b", "ETCD_WATCH_VALUE=old"}, client.Event{KV: client.KV{
		Key: "k", Value: []byte("a\x00b"), ModRevision: 7,
	}})
	require.Equal(t, []string{
		"A=b", "ETCD_WATCH_ACTION=set", "ETCD_WATCH_EVENT_TYPE=PUT", "ETCD_WATCH_MODIFIED_INDEX=7",
		"ETCD_WATCH_REVISION=7", "ETCD_WATCH_KEY=k",
	}, env)
	env = eventEnv(nil, client.Event{KV: client.KV{Key: "k", Value: make([]byte, envValueBytesMax+1)}})
	require.NotContains(t, strings.Join(env, "\n"), "ETCD_WATCH_VALUE=")
}

func TestParseTTL(t *testing.T) {
	for given, want := range map[string]time.Duration{
		"60": time.Minute, "2m": 2 * time.Minute, "1500ms": 1500 * time.Millisecond,
		"9223372036": 9223372036 * time.Second,
	} {
		got, err := parseTTL(given)
		require.NoError(t, err, given)
		require.Equal(t, want, got)
	}
	for _, given := range []string{"", "0", "-1", "0s", "9223372037", "99999999999999999999", "x"} {
		_, err := parseTTL(given)
		require.Equal(t, cmdutil.ExitUsage, cmdutil.CodeOf(err), given)
	}
}
