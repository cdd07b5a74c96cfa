package rpc

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// memberWithoutUsers serves every method, and needs no login.
type memberWithoutUsers struct {
	admission.Member
	users *state.Auth
}

func (memberWithoutUsers) Serves(string) bool  { return true }
func (m memberWithoutUsers) Auth() *state.Auth { return m.users }

// unreadStream stands for streams whose messages are written only when the test frees them.
type unreadStream struct {
	grpc.ServerStream
	budget  *admission.Budget
	tracked []mem.BufferSlice
	sent    func(tracked bool)
}

func newUnreadStream() *unreadStream {
	b := admission.New(admission.Config{Bytes: 64 << 20})
	b.Open(memberWithoutUsers{users: state.New(state.Config{}).Auth()})
	return &unreadStream{budget: b, sent: func(bool) {}}
}

func (*unreadStream) Context() context.Context { return context.Background() }

func (s *unreadStream) SendMsg(m any) error {
	buffers, err := admission.Codec().Marshal(m)
	_, untracked := m.(*admission.Encoded)
	if !untracked {
		s.tracked = append(s.tracked, buffers)
	}
	s.sent(!untracked)
	return err
}

// serve opens a stream, sends the event to its watchers, and ends it.
func (s *unreadStream) serve(watchers int, event []byte) error {
	return s.budget.ServeStream(nil, s, new(grpc.StreamServerInfo), func(_ any, charged grpc.ServerStream) error {
		sink := watchSink{rpc: charged, call: admission.StreamOf(charged.Context())}
		return sink.sendAll(nil, make([]int64, watchers), [][]byte{event}, false)
	})
}

func TestEventsForManyWatchersAreCountedWithFewReceipts(t *testing.T) {
	const (
		eventBytes         = 300
		queuedMessageBytes = 256
		unchargedMax       = 4 << 10
		untrackedMax       = 32 << 10
	)
	for _, watchers := range []int{1, 5, 20, 50, 1000} {
		s := newUnreadStream()
		queued := int64(eventBytes) // the messages share the event
		untracked := 0
		s.sent = func(tracked bool) {
			queued += queuedMessageBytes
			untracked += eventBytes
			if tracked {
				untracked = 0
			}
			require.Greater(t, s.budget.Stats().CallBytes, queued-unchargedMax)
			require.Less(t, untracked, untrackedMax)
		}
		require.NoError(t, s.serve(watchers, make([]byte, eventBytes)))
		require.Greater(t, s.budget.Stats().CallBytes, queued-unchargedMax, "the messages outlive their stream")
		require.LessOrEqual(t, len(s.tracked), 1+watchers/30)
		for _, m := range s.tracked {
			m.Free()
		}
		require.Zero(t, s.budget.Stats())
	}
}

func TestSharedEventIsChargedOnce(t *testing.T) {
	const streams = 100
	s := newUnreadStream()
	event := make([]byte, 1<<20)
	for range streams {
		require.NoError(t, s.serve(2, event))
	}
	require.InDelta(t, len(event), s.budget.Stats().CallBytes, streams*1024)
	for _, m := range s.tracked[1:] {
		m.Free()
	}
	require.Greater(t, s.budget.Stats().CallBytes, int64(len(event)), "one message still has it")
	s.tracked[0].Free()
	require.Zero(t, s.budget.Stats().CallBytes)
}
