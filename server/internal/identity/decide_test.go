package identity

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func otherClusterID(v *View) { v.ClusterID = 8 }

func restored(v *View) { v.HasKeys = true }

func withoutFirst(v *View) {
	v.Members = v.Members[1:]
	v.Removed = []uint64{1}
}

func replacedFirst(v *View) {
	v.Members[0] = state.Member{ID: 9, PeerURLs: v.Members[0].PeerURLs}
	v.Removed = []uint64{1}
}

// Each row is a decision of member 1.
func TestDecide(t *testing.T) {
	running := func(member uint64) View { return view(member, 5, 1, 2, 3) }
	views := func(v ...View) Poll { return Poll{Views: v} }
	empty, fromSnapshot := view(1, 0), with(view(1, 0), restored)
	single := with(view(1, 0), func(v *View) { v.Members = v.Members[:1] })
	silent := []error{errors.New("http://c:1")}
	for name, row := range map[string]struct {
		settings Settings
		self     View
		poll     Poll
		want     Action
		as       uint64
		says     string
	}{
		"a late founder":           {self: empty, poll: views(view(2, 5, 2, 3)), want: Join, as: 1},
		"a replacement":            {self: empty, poll: views(with(running(2), replacedFirst)), want: Join, as: 9},
		"in a restored cluster":    {self: empty, poll: views(with(with(running(2), replacedFirst), otherClusterID)), want: Join, as: 9},
		"beside a stale peer":      {self: empty, poll: views(running(3), with(running(2), replacedFirst)), want: Join, as: 9},
		"beside an untrusted peer": {self: empty, poll: Poll{Views: []View{view(2, 5, 2, 3)}, Untrusted: silent}, want: Join, as: 1},
		"a late restored founder":  {self: fromSnapshot, poll: views(view(2, 5, 2, 3)), want: Join, as: 1},
		"join only":                {settings: Settings{JoinOnly: true}, poll: views(with(running(2), replacedFirst)), want: Join, as: 9},

		"emptied":                    {self: empty, poll: views(running(2)), want: Exit, says: "member replace"},
		"emptied, as only one knows": {self: empty, poll: views(view(2, 5, 2, 3), running(3)), want: Exit, says: "member replace"},
		"emptied after a restore":    {self: empty, poll: views(with(running(2), otherClusterID)), want: Exit, says: "stop all of its members"},
		"emptied single founder":     {self: single, poll: views(running(2)), want: Exit, says: "member replace"},
		"restored a second time":     {self: fromSnapshot, poll: views(running(2)), want: Exit, says: "member replace"},
		"removed":                    {self: empty, poll: views(with(running(2), withoutFirst)), want: Exit, says: "member add a"},
		"join only, and not added": {
			settings: Settings{JoinOnly: true}, poll: views(with(running(2), withoutFirst)), want: Exit, says: "member add a",
		},

		"not added yet": {
			self: empty, poll: views(view(3, 0), with(with(running(2), withoutFirst), otherClusterID)), want: Wait, says: "http://b:1 runs cluster 8",
		},
		"restored beside the old cluster": {
			self: fromSnapshot, poll: views(with(view(3, 0), restored), with(running(2), otherClusterID)), want: Wait, says: "stop all of its members",
		},
		"restored for a replacement": {self: fromSnapshot, poll: views(with(running(2), replacedFirst)), want: Wait, says: "empty data-dir"},
		"beside a restored peer": {
			self: empty, poll: views(view(2, 0), with(with(view(3, 0), restored), otherClusterID)), want: Wait, says: "http://c:1 was restored",
		},
		"beside a loading peer":     {self: empty, poll: Poll{Views: []View{view(2, 0)}, Loading: silent}, want: Wait, says: "http://c:1"},
		"a peer is not trusted":     {self: empty, poll: Poll{Views: []View{view(2, 0)}, Untrusted: silent}, want: Wait, says: "certificates"},
		"a minority":                {self: empty, want: Wait, says: "http://b:1 or member 3 at http://c:1"},
		"a peer has other settings": {self: empty, poll: views(with(view(2, 0), otherClusterID)), want: Wait, says: "http://b:1"},
		"all are required":          {settings: Settings{WaitForAll: true}, self: empty, poll: views(view(2, 0)), want: Wait, says: "http://c:1"},
		"join only, and no cluster": {settings: Settings{JoinOnly: true}, self: single, want: Wait, says: "no member"},

		"a majority": {self: empty, poll: views(view(2, 0)), want: Found},
		"all":        {settings: Settings{WaitForAll: true}, self: empty, poll: views(view(2, 0), view(3, 0)), want: Found},
		"alone":      {self: single, want: Found},
		"all, and one's second URL is not trusted": {self: empty, poll: Poll{Views: []View{view(2, 0), view(3, 0)}, Untrusted: silent}, want: Found},
		"a restored majority beside an empty peer": {
			self: fromSnapshot, poll: views(with(view(2, 0), restored), with(view(3, 0), otherClusterID)), want: Found,
		},
	} {
		t.Run(name, func(t *testing.T) {
			row.settings.Name = "a"
			row.settings.PeerURLs = []string{"http://a:1"}
			d := Decide(row.settings, row.self, row.poll)
			require.Equal(t, row.want, d.Action, "%v", d.Reason)
			require.Equal(t, row.as, d.As.ID)
			if row.says == "" {
				require.NoError(t, d.Reason)
			} else {
				require.ErrorContains(t, d.Reason, row.says)
			}
		})
	}
}

func TestOnlyASeedWithoutVoteOrEntryFallsBack(t *testing.T) {
	m := state.New(state.Config{Members: view(1, 0).Members})
	seed := replica.Snapshot{Index: BootIndex, Term: BootTerm}
	for name, log := range map[string]replica.Recovered{"a founder": {Snapshot: seed}, "a joiner": {}} {
		require.True(t, Inspect(log, m, false).FallsBack(true), name)
		require.False(t, Inspect(log, m, false).FallsBack(false), "%s would found a cluster of one", name)
	}
	for name, log := range map[string]replica.Recovered{
		"a vote":       {Snapshot: seed, HardState: &raftpb.HardState{Term: new(uint64(1)), Vote: new(uint64(2))}},
		"a later term": {Snapshot: seed, HardState: &raftpb.HardState{Term: new(uint64(2))}},
		"an entry":     {Snapshot: seed, Entries: []*raftpb.Entry{{}}},
		"a checkpoint": {Snapshot: replica.Snapshot{Index: 2}},
	} {
		require.False(t, Inspect(log, m, false).FallsBack(true), name)
	}
	require.False(t, Stored{State: Provisional, HasKeys: true}.FallsBack(true))
}
