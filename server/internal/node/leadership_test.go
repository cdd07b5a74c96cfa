package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// A channel reports the first absence that lasts long enough, however many leaders have come and gone since it was taken.
func TestAbsenceOfALeader(t *testing.T) {
	const timeout = 3 * time.Second
	l := newLeadership(timeout)
	lead := func(id uint64) {
		l.leader.Store(id)
		l.changed()
	}
	first := l.absent
	l.advance(timeout - time.Millisecond)
	require.False(t, closed(first))
	lead(1)
	l.advance(time.Hour)
	require.False(t, closed(first), "there is a leader")

	lead(0)
	l.advance(time.Second)
	require.False(t, closed(first))
	l.advance(2 * time.Second)
	require.True(t, closed(first))
	l.advance(time.Hour)
	require.True(t, closed(l.absent))

	lead(1)
	require.False(t, closed(l.overdue))
	second := l.absent
	require.False(t, closed(second))
	lead(0)
	l.advance(timeout)
	require.True(t, closed(second))
}

// A slow election does not end the streams that require a leader, but one that never
// ends does.
func TestAbsenceDuringAnElection(t *testing.T) {
	const step = 100 * time.Millisecond
	l := newLeadership(6 * step)
	var waited time.Duration
	for ; !closed(l.absent) && waited < time.Minute; waited += step {
		l.contact.Store(true)
		l.advance(step)
	}
	require.Equal(t, slowElectionMax, waited)
}

// Peers that are heard from may be a minority, so they do not keep new calls waiting.
func TestElectionIsOverdueDespiteContact(t *testing.T) {
	const timeout = 600 * time.Millisecond
	l := newLeadership(timeout)
	l.contact.Store(true)
	l.advance(timeout - time.Millisecond)
	require.False(t, closed(l.overdue))
	l.advance(time.Millisecond)
	require.True(t, closed(l.overdue))
	require.False(t, closed(l.absent))
	l.advance(time.Hour)
	require.True(t, closed(l.overdue))
}
