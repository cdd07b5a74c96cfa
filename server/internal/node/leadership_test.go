package node

import (
	"testing"
	"testing/synctest"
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

// Whoever asks hears of the first absence that lasts long enough, however many
// leaders have come and gone since.
func TestAbsenceOfALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 3 * time.Second
		var l leadership
		l.init(patience)
		defer l.close()
		pass := func(d time.Duration) {
			time.Sleep(d) // virtual
			synctest.Wait()
		}
		locked := func(f func()) {
			l.mu.Lock()
			defer l.mu.Unlock()
			f()
		}
		first := l.absence()
		pass(patience - time.Millisecond)
		require.False(t, closed(first))
		locked(l.found)
		pass(time.Hour)
		require.False(t, closed(first), "there is a leader")

		locked(l.lost)
		pass(time.Second)
		locked(l.lost)
		pass(2 * time.Second)
		require.True(t, closed(first), "a second word of the loss does not start the wait anew")
		require.True(t, closed(l.absence()))

		locked(l.found)
		second := l.absence()
		require.False(t, closed(second))
		locked(l.lost)
		pass(patience)
		require.True(t, closed(second))
	})
}

// A slow election does not end the streams that require a leader, but one that never
// ends does.
func TestAbsenceDuringAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const step = 100 * time.Millisecond
		var l leadership
		l.init(6 * step)
		defer l.close()
		began := time.Now()
		for absent := l.absence(); !closed(absent); synctest.Wait() {
			l.contact.Store(true)
			time.Sleep(step) // virtual
		}
		require.Equal(t, electionPatience, time.Since(began))
	})
}
