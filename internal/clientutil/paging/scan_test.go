package paging

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

// fakeStore serves pages of two keys. Its revision is 101 at the first read, and grows by one with each.
type fakeStore struct {
	keys     string // sorted, and separated by spaces
	requests []Request
}

func (f *fakeStore) read(ctx context.Context, req Request) (*client.GetResult, error) {
	f.requests = append(f.requests, req)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	page := &client.GetResult{Revision: client.Revision(100 + len(f.requests))}
	for key := range strings.FieldsSeq(f.keys) {
		inRange := key >= req.From && (req.End == keyrange.NoEnd || key < req.End)
		if inRange {
			page.KVs = append(page.KVs, client.KV{Key: key})
		}
	}
	if len(page.KVs) > 2 {
		page.KVs = page.KVs[:2]
		page.More = true
	}
	return page, nil
}

func skipping(prefix string) func(client.KV) string {
	return func(last client.KV) string {
		if strings.HasPrefix(last.Key, prefix) {
			return prefix
		}
		return ""
	}
}

func TestWherePagesStart(t *testing.T) {
	const tree = "a b/1 b/2 b/3 c"
	for name, test := range map[string]struct {
		stored string
		scan   Scan
		starts []string
		keys   string
	}{
		"no keys":        {"", Scan{}, []string{""}, ""},
		"all keys":       {tree, Scan{}, []string{"", "b/1\x00", "b/3\x00"}, tree},
		"range":          {tree, Scan{From: "b/", End: "c"}, []string{"b/", "b/2\x00"}, "b/1 b/2 b/3"},
		"inverted range": {tree, Scan{From: "c", End: "a"}, []string{"c"}, ""},
		"full last page": {"a b c d", Scan{}, []string{"", "b\x00"}, "a b c d"},
		"adjacent keys":  {"a \xff \xff\x00", Scan{}, []string{"", "\xff\x00"}, "a \xff \xff\x00"},

		"skip":                {tree, Scan{Skip: skipping("b/")}, []string{"", "b0"}, "a b/1 c"},
		"skip with NoEnd":     {tree, Scan{End: keyrange.NoEnd, Skip: skipping("b/")}, []string{"", "b0"}, "a b/1 c"},
		"skip is no filter":   {tree, Scan{From: "b", Skip: skipping("b/")}, []string{"b", "b0"}, "b/1 b/2 c"},
		"skip nothing":        {tree, Scan{Skip: skipping("a")}, []string{"", "b/1\x00", "b/3\x00"}, tree},
		"skip before the end": {tree, Scan{End: "c", Skip: skipping("b/")}, []string{"", "b0"}, "a b/1"},
		"skip to the end":     {tree, Scan{End: "b0", Skip: skipping("b/")}, []string{""}, "a b/1"},
		"skip past the end":   {tree, Scan{End: "b/3", Skip: skipping("b/")}, []string{""}, "a b/1"},
		"skip ends in 0xff":   {"a a\xff1 a\xff2 b", Scan{Skip: skipping("a\xff")}, []string{"", "b"}, "a a\xff1 b"},
		"skip is only 0xff":   {"a \xff1 \xff2", Scan{Skip: skipping("\xff")}, []string{""}, "a \xff1"},
	} {
		store := &fakeStore{keys: test.stored}
		test.scan.Read = store.read
		var keys, starts []string
		for kv, err := range test.scan.KVs(t.Context()) {
			require.NoError(t, err, name)
			require.LessOrEqual(t, len(store.requests), len(test.starts), name)
			keys = append(keys, kv.Key)
		}
		for _, req := range store.requests {
			starts = append(starts, req.From)
		}
		require.Equal(t, test.starts, starts, name)
		require.Equal(t, test.keys, strings.Join(keys, " "), name)
	}
}

func TestRevisionsOfPages(t *testing.T) {
	type revisions = []client.Revision
	for name, test := range map[string]struct {
		scan               Scan
		requested, yielded revisions
	}{
		"current":  {Scan{}, revisions{0, 0, 0}, revisions{101, 102, 103}},
		"snapshot": {Scan{Snapshot: true}, revisions{0, 101, 101}, revisions{101, 101, 101}},
		"revision": {Scan{Revision: 7}, revisions{7, 7, 7}, revisions{7, 7, 7}},
		"both":     {Scan{Revision: 7, Snapshot: true}, revisions{7, 7, 7}, revisions{7, 7, 7}},
	} {
		store := &fakeStore{keys: "a b c d e"}
		test.scan.Read = store.read
		var requested, yielded revisions
		for page, err := range test.scan.Pages(t.Context()) {
			require.NoError(t, err, name)
			yielded = append(yielded, page.Revision)
		}
		for _, req := range store.requests {
			requested = append(requested, req.Revision)
		}
		require.Equal(t, test.requested, requested, name)
		require.Equal(t, test.yielded, yielded, name)
	}
}

func TestEachLoopStartsAgainAndDoesNotReadAhead(t *testing.T) {
	store := &fakeStore{keys: "a b c d e"}
	kvs := Scan{From: "a", End: "z", Snapshot: true, Read: store.read}.KVs(t.Context())
	require.Empty(t, store.requests)
	for range 2 {
		for kv, err := range kvs {
			require.NoError(t, err)
			if kv.Key == "d" {
				break
			}
		}
	}
	require.Equal(t, []Request{{"a", "z", 0}, {"b\x00", "z", 101}, {"a", "z", 0}, {"b\x00", "z", 103}}, store.requests)
}

func TestAnErrorEndsTheScan(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	store := &fakeStore{keys: "a b c d e"}
	scan := Scan{Read: store.read}
	var errs []error
	for _, err := range scan.KVs(ctx) {
		cancel()
		errs = append(errs, err)
		require.LessOrEqual(t, len(store.requests), 2)
	}
	require.Equal(t, []error{nil, nil, context.Canceled}, errs)
}

func TestAPageWithoutKeysEndsTheScan(t *testing.T) {
	scan := Scan{Read: func(context.Context, Request) (*client.GetResult, error) {
		return &client.GetResult{More: true}, nil
	}}
	yielded := false
	for _, err := range scan.Pages(t.Context()) {
		require.NoError(t, err)
		require.False(t, yielded, "a second page")
		yielded = true
	}
	require.True(t, yielded)
}

// fakeGetter records its last read.
type fakeGetter struct{ op client.Op }

func (f *fakeGetter) Get(_ context.Context, key string, opts ...client.GetOption) (*client.GetResult, error) {
	f.op = client.OpGet(key, opts...)
	return &client.GetResult{}, nil
}

func TestGetAddsTheRangeAndTheRevision(t *testing.T) {
	getter := &fakeGetter{}
	scan := Scan{From: "a", Revision: 7, Read: Get(getter, client.Limit(2))}
	for _, err := range scan.Pages(t.Context()) {
		require.NoError(t, err)
	}
	require.Equal(t, client.OpGet("a", client.FromKey(), client.AtRevision(7), client.Limit(2)), getter.op)
}
