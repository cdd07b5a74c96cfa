package admin

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// fakeMembers is a cluster of the voters a, b and c, with the ids 1 to 3, of which c is down. A learner starts as c.
type fakeMembers struct {
	members    []client.Member
	responding []uint64
	changes    []string
	records    map[string][]string
	// fault is asked before each change, and again once it is applied.
	fault func(change string, applied bool) error
}

func peerURLs(name string) []string { return []string{"http://" + name + ":2380"} }

func newFakeMembers() *fakeMembers {
	f := &fakeMembers{responding: []uint64{1, 2}, fault: func(string, bool) error { return nil }}
	f.records = make(map[string][]string)
	for i, name := range []string{"a", "b", "c"} {
		f.members = append(f.members, client.Member{ID: uint64(i + 1), Name: name, PeerURLs: peerURLs(name)})
	}
	return f
}

func (f *fakeMembers) Members(context.Context) ([]client.Member, error) {
	list := slices.Clone(f.members)
	if last := &f.members[len(f.members)-1]; last.Name == "" {
		last.Name = "c"
		f.responding = append(f.responding, last.ID)
	}
	return list, nil
}

func (f *fakeMembers) change(name string, apply func()) ([]client.Member, error) {
	if err := f.fault(name, false); err != nil {
		return nil, err
	}
	apply()
	f.changes = append(f.changes, name)
	return slices.Clone(f.members), f.fault(name, true)
}

func (f *fakeMembers) AddMember(_ context.Context, urls []string, learner bool) (client.Member, []client.Member, error) {
	added := client.Member{ID: 9, PeerURLs: urls, Learner: learner}
	all, err := f.change("add", func() { f.members = append(f.members, added) })
	return added, all, err
}

func (f *fakeMembers) RemoveMember(_ context.Context, id uint64) ([]client.Member, error) {
	return f.change("remove", func() { f.members = slices.DeleteFunc(f.members, func(m client.Member) bool { return m.ID == id }) })
}

func (f *fakeMembers) PromoteMember(_ context.Context, id uint64) ([]client.Member, error) {
	return f.change("promote", func() { f.members[indexOfMember(f.members, id)].Learner = false })
}

func (f *fakeMembers) load(context.Context) (map[string][]string, error) { return f.records, nil }

func (f *fakeMembers) save(_ context.Context, name string, urls []string) error {
	if err := f.fault("save", false); err != nil {
		return err
	}
	f.records[name] = urls
	return nil
}

func (f *fakeMembers) remove(_ context.Context, name string) error {
	delete(f.records, name)
	return nil
}

// failOnce makes the first attempt at a change fail, before or after it is applied.
func (f *fakeMembers) failOnce(failing string, after bool, err error) {
	failed := false
	f.fault = func(change string, applied bool) error {
		if failed || change != failing || applied != after {
			return nil
		}
		failed = true
		return err
	}
}

func (f *fakeMembers) replace(t *testing.T, name string, urls []string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	responding := func(context.Context, []client.Member) []uint64 { return f.responding }
	_, err := (&replacement{cluster: f, records: f, responding: responding, notef: t.Logf, name: name, urls: urls}).run(ctx)
	return err
}

// Whichever change fails, and however often the command is repeated, each change is made once.
func TestReplacementResumes(t *testing.T) {
	t.Parallel()
	for _, failing := range []string{"remove", "add", "promote"} {
		for _, c := range []struct {
			applied bool
			err     error
		}{{false, client.ErrUnavailable}, {true, client.ErrUncertain}, {false, client.ErrClosed}, {true, client.ErrClosed}} {
			t.Run(fmt.Sprint(failing, c), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					f := newFakeMembers()
					f.failOnce(failing, c.applied, c.err)
					err := f.replace(t, "c", nil)
					require.Equal(t, client.IsTransient(c.err), err == nil, "%v", err)
					if len(f.members) == 2 {
						require.ErrorContains(t, err, "member replace c --peer-urls=http://c:2380")
					}
					require.NoError(t, f.replace(t, "c", nil))
					require.Empty(t, f.records)
					require.Equal(t, []string{"remove", "add", "promote"}, f.changes)
					require.Equal(t, client.Member{ID: 9, Name: "c", PeerURLs: peerURLs("c")}, f.members[2])
				})
			})
		}
	}
}

func TestReplacementRefusesBeforeItChanges(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]struct {
		name    string
		urls    []string
		prepare func(*fakeMembers)
	}{
		`no member is named "x"`:     {name: "x"},
		"member a has the peer URLs": {name: "c", urls: peerURLs("a")},
		"member b runs at":           {name: "b", urls: peerURLs("x")},
		"0002 (b); if they run":      {name: "c", prepare: func(f *fakeMembers) { f.responding = []uint64{1} }},
		"0002 is a learner":          {name: "c", prepare: func(f *fakeMembers) { f.members[1].Learner = true }},
		"2 members are named":        {name: "c", prepare: func(f *fakeMembers) { f.members[1].Name = "c" }},
		"the only voting member":     {name: "c", prepare: func(f *fakeMembers) { f.members = f.members[2:] }},
		`has started as "c", not as "x"`: {name: "x", prepare: func(f *fakeMembers) {
			f.members[2] = client.Member{ID: 9, PeerURLs: peerURLs("c"), Learner: true}
		}},
	} {
		f := newFakeMembers()
		if c.prepare != nil {
			c.prepare(f)
		}
		require.ErrorContains(t, f.replace(t, c.name, c.urls), want)
		require.Empty(t, f.changes, want)
	}
}

// A joiner that is emptied while it catches up has lost data under an id that has no name yet.
func TestUnstartedMemberIsReplacedByItsID(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newFakeMembers()
		f.members = []client.Member{{ID: 0x4ee8180b45762038, PeerURLs: peerURLs("c"), Learner: true}, f.members[0], f.members[1]}
		f.fault = func(change string, applied bool) error {
			if change == "add" && applied {
				return client.ErrClosed
			}
			return nil
		}
		require.ErrorIs(t, f.replace(t, "4ee8180b45762038", nil), client.ErrClosed)
		require.NoError(t, f.replace(t, "4ee8180b45762038", peerURLs("c")))
		require.Equal(t, []string{"remove", "add", "promote"}, f.changes)
		require.Equal(t, client.Member{ID: 9, Name: "c", PeerURLs: peerURLs("c")}, f.members[2])
	})
}

func TestReplacementByIDResumes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		for _, failing := range []string{"remove", "add", "promote"} {
			for _, applied := range []bool{false, true} {
				f := newFakeMembers()
				f.members = []client.Member{{ID: 0x4ee8180b45762038, PeerURLs: peerURLs("c"), Learner: true}, f.members[0], f.members[1]}
				f.records["c"] = peerURLs("c") // of the run that added it
				f.failOnce(failing, applied, client.ErrClosed)
				require.ErrorIs(t, f.replace(t, "4ee8180b45762038", nil), client.ErrClosed)
				require.NoError(t, f.replace(t, "4ee8180b45762038", nil), failing)
				require.Equal(t, []string{"remove", "add", "promote"}, f.changes)
				require.Empty(t, f.records)
			}
		}
	})
}

// etcd accepts the promotion of a learner that caught up before it stopped.
func TestLearnerIsPromotedOnlyIfItResponds(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		for responds, want := range map[bool][]string{true: {"promote"}, false: {"remove", "add", "promote"}} {
			f := newFakeMembers()
			f.members[2].Learner = true
			if responds {
				f.responding = append(f.responding, 3)
			}
			require.NoError(t, f.replace(t, "c", nil))
			require.Equal(t, want, f.changes)
		}
	})
}

func TestMemberThatStartsBeforeItsRemovalIsKept(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newFakeMembers()
		f.members = []client.Member{{ID: 0x4ee8180b45762038, PeerURLs: peerURLs("c"), Learner: true}, f.members[0], f.members[1]}
		f.fault = func(string, bool) error {
			f.members[0].Name = "c"
			return nil
		}
		require.NoError(t, f.replace(t, "4ee8180b45762038", nil))
		require.Equal(t, []string{"promote"}, f.changes)
	})
}

func TestReplacementIgnoresAFullStoreAndAnOldRecord(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newFakeMembers()
		f.records["c"] = peerURLs("old")
		f.failOnce("save", false, client.ErrNoSpace)
		require.NoError(t, f.replace(t, "c", nil))
		require.Equal(t, client.Member{ID: 9, Name: "c", PeerURLs: peerURLs("c")}, f.members[2])
	})
}

// unnamedLearner is a cluster whose learner gets its name at a given time.
type unnamedLearner struct {
	*fakeMembers
	until time.Time
}

func (u unnamedLearner) Members(ctx context.Context) ([]client.Member, error) {
	if time.Now().Before(u.until) {
		return slices.Clone(u.members), nil
	}
	return u.fakeMembers.Members(ctx)
}

func TestReplacementSaysThatItWaitsForTheSnapshot(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newFakeMembers()
		f.members[2] = client.Member{ID: 9, PeerURLs: peerURLs("c"), Learner: true}
		starts := time.Now().Add(time.Minute)
		var notes []string
		var noted time.Time
		r := &replacement{
			cluster: unnamedLearner{f, starts.Add(time.Minute)}, name: "c",
			connected: func(context.Context, uint64) bool { return time.Now().After(starts) },
			notef: func(format string, args ...any) {
				notes = append(notes, fmt.Sprintf(format, args...))
				noted = time.Now()
			},
		}
		_, err := r.promote(t.Context(), 9, f.members)
		require.NoError(t, err)
		require.Len(t, notes, 2)
		require.Contains(t, notes[1], "has started, but does not have the leader's snapshot")
		require.WithinRange(t, noted, starts, starts.Add(startCheckInterval))
	})
}
