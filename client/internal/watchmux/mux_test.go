package watchmux

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

type event struct {
	key string
	rev int64
}

// fixture is a Mux without goroutines: the test plays its send loop, its receiver and the server.
type fixture struct {
	*Mux[event]
	t   *testing.T
	log logtest.Recorder
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t}
	f.Mux = New(Config[event]{
		Context: t.Context(), Go: func(func()) bool { return true }, Logger: f.log.Logger(slog.LevelInfo),
		Convert: func(ev *mvccpb.Event, ns string) event {
			return event{strings.TrimPrefix(string(ev.Kv.Key), ns), ev.Kv.ModRevision}
		},
		Revision: func(ev *event) int64 { return ev.rev },
		Classify: func(c Cancellation) error {
			if c.Response.CancelReason == "" {
				return nil
			}
			return errors.New(c.Response.CancelReason)
		},
	})
	t.Cleanup(func() { f.end(ErrClosed, func(*Watch[event]) bool { return true }) })
	return f
}

func (f *fixture) add(req Request) *Watch[event] {
	w, err := f.Add(req, false)
	require.NoError(f.t, err)
	return w
}

// sent runs the send loop once, and describes its requests.
func (f *fixture) sent() string {
	var out []string
	for _, req := range f.plan(0).requests {
		switch {
		case req.GetCreateRequest() != nil:
			out = append(out, fmt.Sprintf("create %s@%d", req.GetCreateRequest().Key, req.GetCreateRequest().StartRevision))
		case req.GetCancelRequest() != nil:
			out = append(out, fmt.Sprint("cancel ", req.GetCancelRequest().WatchId))
		default:
			out = append(out, "progress")
		}
	}
	return strings.Join(out, ", ")
}

// respond receives the responses, and runs the send loop after each.
func (f *fixture) respond(responses ...*pb.WatchResponse) (sent string) {
	for _, resp := range responses {
		if resp.Created {
			f.noteCreated(resp)
		}
		require.NoError(f.t, f.dispatch(resp))
		sent += f.sent()
	}
	return sent
}

// taken describes the events in a watch's queue.
func (f *fixture) taken(w *Watch[event]) string {
	batches, err := f.Take(w)
	require.NoError(f.t, err)
	var out []string
	for _, b := range batches {
		for _, ev := range b.Events {
			out = append(out, fmt.Sprint(ev.key, ev.rev))
		}
	}
	return strings.Join(out, " ")
}

func progress(id, rev int64) *pb.WatchResponse {
	return &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: rev}, WatchId: id}
}

func created(id, rev int64) *pb.WatchResponse {
	resp := progress(id, rev)
	resp.Created = true
	return resp
}

func events(id int64, revs ...int64) *pb.WatchResponse {
	resp := progress(id, 1000)
	for _, rev := range revs {
		resp.Events = append(resp.Events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), ModRevision: rev}})
	}
	return resp
}

var denied = &pb.WatchResponse{WatchId: noWatchID, Created: true, Canceled: true, CancelReason: "denied"}

func TestDispatch(t *testing.T) {
	type responses = []*pb.WatchResponse
	for _, c := range []struct {
		name      string
		from      int64
		responses responses
		want      string
		next      int64
	}{
		{"now", 0, responses{created(1, 9)}, "", 10},
		{"events from before now", 0, responses{created(1, 9), events(1, 8, 9, 10)}, "k10", 11},
		{"repeated events", 5, responses{created(1, 9), events(1, 5, 6), events(1, 5, 6), events(1, 6, 7)}, "k5 k6 k7", 8},
		{"the header is not the progress", 5, responses{created(1, 9), events(1, 5)}, "k5", 6},
		{"events of another watch", 5, responses{created(1, 9), events(7, 5)}, "", 5},
		{"progress", 5, responses{created(1, 9), progress(1, 8)}, "", 9},
		{"progress of all", 5, responses{created(1, 9), progress(-1, 8)}, "", 9},
		{"progress before it was created", 5, responses{progress(-1, 8), progress(1, 8), created(1, 9)}, "", 5},
		{"progress of a lagging member", 50, responses{created(1, 9), progress(-1, 8)}, "", 50},
	} {
		f := newFixture(t)
		f.stream.progress.reliable = true
		w := f.add(Request{Key: "k", From: c.from})
		f.sent()
		f.respond(c.responses...)
		require.Equal(t, c.want, f.taken(w), c.name)
		require.Equal(t, c.next, w.next, c.name)
	}
}

func TestResponsesThatEndTheStream(t *testing.T) {
	f := newFixture(t)
	w := f.add(Request{Key: "k", From: 5})
	f.sent()
	f.respond(created(1, 9))
	require.ErrorContains(t, f.dispatch(created(1, 9)), "not requested")
	f.add(Request{Key: "other"})
	f.sent()
	require.ErrorContains(t, f.dispatch(created(7, 9)), "not requested")
	canceled := &pb.WatchResponse{WatchId: 1, Canceled: true}
	require.ErrorContains(t, f.dispatch(canceled), "canceled watch 1")
	require.NoError(t, f.dispatch(canceled), "it is no longer attached")
	require.Empty(t, f.taken(w))
	f.resetLocked()
	require.Contains(t, f.sent()+f.respond(created(3, 9)), "create k@5")
}

// TestEventsForSeveralWatches: a response may name several, each of which takes what it has not seen.
func TestEventsForSeveralWatches(t *testing.T) {
	f := newFixture(t)
	early, late, inside := f.add(Request{Key: "k", From: 5}), f.add(Request{Key: "k", From: 7}), f.add(Request{Key: "k", From: 7, Namespace: "k"})
	f.sent()
	resp := events(1, 5, 6, 7)
	resp.ProtoReflect().SetUnknown(latchkeyv1.AppendOtherWatches(nil, []int64{2, 3, 4}))
	f.respond(created(1, 9), created(2, 9), created(3, 9), resp)
	require.Equal(t, "k5 k6 k7", f.taken(early))
	require.Equal(t, "k7", f.taken(late))
	require.Equal(t, "7", f.taken(inside))

	resp.ProtoReflect().SetUnknown(latchkeyv1.AppendOtherWatches(nil, []int64{1 << 40})[:5])
	require.Error(t, f.dispatch(resp), "a truncated id ends the stream")
}

func TestCreatesArePipelinedOnceIDsAreEchoed(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"a", "b", "c", "d"} {
		f.add(Request{Key: key, From: 5})
	}
	require.Equal(t, "create a@5", f.sent())
	require.Equal(t, "create b@5", f.respond(denied), "a refusal says nothing about ids")
	require.Equal(t, "create c@5, create d@5", f.respond(created(2, 9)))
}

// TestServerAssignsIDs, as etcd's proxy does: from 0, and not to a watch that it refuses.
func TestServerAssignsIDs(t *testing.T) {
	f := newFixture(t)
	a, refused := f.add(Request{Key: "a", From: 5}), f.add(Request{Key: "refused", From: 5})
	gone, b := f.add(Request{Key: "gone", From: 5}), f.add(Request{Key: "b", From: 5})
	f.AskProgress()
	require.Equal(t, "create a@5", f.sent())
	require.False(t, f.noteCreated(created(0, 99)), "the header may be made up")
	require.Equal(t, "create refused@5", f.respond(created(0, 99)))
	require.Equal(t, "create gone@5", f.respond(denied))
	f.Remove(gone)
	require.Empty(t, f.sent(), "its id is not known yet")
	require.Equal(t, "cancel 1, create b@5", f.respond(created(1, 9)))
	require.Empty(t, f.respond(created(2, 9), events(0, 5), events(1, 6), events(2, 7)), "and no progress request")
	require.Equal(t, "k5", f.taken(a))
	require.Equal(t, "k7", f.taken(b))
	_, err := f.Take(refused)
	require.EqualError(t, err, "denied")

	for range 2 * SilentIntervals {
		require.True(t, f.tick(), "silence is normal")
	}
	f.add(Request{Key: "ignored"})
	f.sent()
	require.True(t, f.tick())
	f.respond(events(0, 8))
	require.False(t, f.tick(), "a create without a response is not")
}

type versioned struct {
	Member
	version string
	err     error
}

func (v versioned) Name() string                            { return "member" }
func (v versioned) Version(context.Context) (string, error) { return v.version, v.err }

func TestProgressIsBelievedByVersion(t *testing.T) {
	for _, c := range []struct {
		member           versioned
		believed, warned bool
	}{
		{versioned{version: "3.3.27"}, false, true},
		{versioned{version: "3.4.30"}, false, true},
		{versioned{version: "3.4.31"}, true, false},
		{versioned{version: "3.5.0-rc.1"}, false, true},
		{versioned{version: "3.5.12"}, false, true},
		{versioned{version: "3.5.13"}, true, false},
		{versioned{version: "3.5.18"}, true, false},
		{versioned{version: "3.6.0"}, true, false},
		{versioned{version: "3.10.0"}, true, false},
		{versioned{version: ""}, true, false},
		{versioned{err: context.DeadlineExceeded}, false, false},
	} {
		f := newFixture(t)
		w := f.add(Request{Key: "k", From: 5})
		f.sent()
		f.respond(created(1, 9))
		f.AskProgress()
		require.Equal(t, plan{checkVersion: true}, f.plan(0))
		require.Equal(t, plan{}, f.plan(0))
		f.checkVersion(t.Context(), c.member)
		require.Equal(t, "progress", f.sent())
		f.respond(progress(-1, 9), events(1, 5))
		require.Equal(t, c.believed, f.taken(w) == "", c.member)
		require.Equal(t, c.warned, strings.Contains(f.log.String(), "etcd "+c.member.version), c.member)
		require.Equal(t, c.warned, f.NoProgress() != "", c.member)
		old := c.warned || c.member.version == "3.4.31" || c.member.version == "3.5.13"
		require.Equal(t, old, strings.Contains(f.log.String(), "can miss a delete"), c.member)
		f.AskProgress()
		require.Equal(t, c.member.err != nil, f.plan(0).checkVersion, "only a failed lookup is repeated")
	}
}

func TestFullQueuePausesTheWatch(t *testing.T) {
	f := newFixture(t)
	w := f.add(Request{Key: "k", From: 5})
	f.sent()
	large := func(rev int64) *pb.WatchResponse {
		resp := events(1, rev)
		resp.Events[0].Kv.Value = make([]byte, QueueBytesMax/3)
		return resp
	}
	require.Equal(t, "cancel 1", f.respond(created(1, 9), large(5), large(6), large(7), events(1, 8)))
	require.Equal(t, "k5 k6", f.taken(w))
	require.Empty(t, f.taken(w))
	require.Equal(t, "create k@7", f.sent())
}

func TestSpares(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		spare := func() *fixture {
			f := newFixture(t)
			w := f.add(Request{Key: "k", From: 5})
			f.sent()
			f.respond(created(1, 9), events(1, 5))
			f.Remove(w)
			require.Empty(t, f.sent())
			return f
		}
		f := spare()
		f.add(Request{Key: "k", From: 4})
		require.Equal(t, "create k@4", f.sent(), "the spare started later")
		require.Equal(t, "k5", f.taken(f.add(Request{Key: "k", From: 5})))
		require.Empty(t, f.sent())

		f, sent := spare(), ""
		for rev := range int64(SpareBatchesMax) {
			sent += f.respond(events(1, 6+rev))
		}
		require.Equal(t, "cancel 1", sent, "a busy key is not followed without a consumer")
	})
}

func TestWatchesAreBounded(t *testing.T) {
	m := New(Config[event]{})
	for range WatchesMax {
		m.all[&Watch[event]{}] = struct{}{}
	}
	_, err := m.Add(Request{}, false)
	require.ErrorIs(t, err, ErrLimit)
}
