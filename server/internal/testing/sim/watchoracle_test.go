package sim

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// watchScript plays a stream with one watcher from revision 2. Its member has put one key at each revision up to 5, and is
// compacted at 3.
type watchScript struct {
	*watchOracle
	w *watcher
}

func newWatchScript(t *testing.T, s *sim) watchScript {
	n, _ := elect(t, s)
	for range 4 {
		commit(t, n, state.KindPut, &pb.PutRequest{Key: []byte("k"), Value: []byte(s.value())})
	}
	commit(t, n, state.KindCompact, &pb.CompactionRequest{Revision: 3})
	w := newWatcher(watch.Request{Range: allKeys, Start: 2, Progress: true})
	o := &watchOracle{s: s, n: n, watchers: []*watcher{w}}
	o.created(w, 0, 5, nil)
	return watchScript{o, w}
}

// send sends the events of these revisions in one response.
func (w watchScript) send(revisions ...int64) {
	var events []*mvccpb.Event
	for _, revision := range revisions {
		v := w.s.oracle.at("k", revision)
		kv := &mvccpb.KeyValue{Key: []byte(v.Key), Value: v.Value, CreateRevision: v.Create(), ModRevision: v.Mod, Version: v.Count()}
		events = append(events, &mvccpb.Event{Kv: kv})
	}
	w.checkEvents(w.w, &watch.Batch{Revision: revisions[len(revisions)-1]}, events)
}

func TestWatchOracle(t *testing.T) {
	for name, c := range map[string]struct {
		sent      []int64
		then      func(watchScript)
		violation string // empty for none
	}{
		"complete":               {[]int64{2, 3, 4, 5}, watchScript.checkComplete, ""},
		"idle too early":         {[]int64{2, 3, 4}, watchScript.checkComplete, "has not sent"},
		"gap":                    {[]int64{2}, func(w watchScript) { w.send(4) }, "whose next event"},
		"repeated":               {[]int64{2}, func(w watchScript) { w.send(2) }, "no further event"},
		"reordered":              {[]int64{2}, func(w watchScript) { w.send(4, 3, 5) }, "whose next event"},
		"progress":               {[]int64{2, 3}, func(w watchScript) { w.checkStreamProgress(3) }, ""},
		"progress past an event": {[]int64{2, 3}, func(w watchScript) { w.checkStreamProgress(4) }, "without"},
		"progress goes back":     {[]int64{2, 3}, func(w watchScript) { w.checkWatcherProgress(w.w, 2) }, "reports revision 2"},
		"progress in the future": {[]int64{2, 3, 4, 5}, func(w watchScript) { w.checkStreamProgress(6) }, "reports revision 6"},
		"compacted":              {nil, func(w watchScript) { w.checkCompacted(w.w, 3) }, ""},
		"compacted without need": {[]int64{2}, func(w watchScript) { w.checkCompacted(w.w, 3) }, "as compacted"},
		"progress request ignored": {[]int64{2, 3, 4, 5}, func(w watchScript) {
			w.progressRequested()
			w.checkComplete()
		}, "progress request"},
		"tick ignored": {[]int64{2, 3, 4, 5}, func(w watchScript) {
			for range 2 {
				w.ticked()
				w.checkComplete()
			}
		}, "periodic report"},
		"previous version missing": {nil, func(w watchScript) {
			w.w.request.PrevKV = true
			w.send(2, 3, 4)
		}, `of "k" at 4`},
	} {
		t.Run(name, func(t *testing.T) {
			v := scripted(t, 1, func(s *sim) {
				w := newWatchScript(t, s)
				for _, revision := range c.sent {
					w.send(revision)
				}
				c.then(w)
			})
			if c.violation == "" {
				require.Nil(t, v)
				return
			}
			requireViolation(t, "watch", v)
			require.Contains(t, v.Text, c.violation)
		})
	}
}
