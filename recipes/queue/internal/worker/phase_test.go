package worker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestDrainTimeoutCountsFromTheStop(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		enough := make(chan struct{})
		stop := make(chan struct{})
		p := newPhases(phasesConfig{enough: enough, stop: stop, drainTimeout: time.Minute})
		p.advance()
		require.Equal(t, working, p.phase())

		close(enough)
		p.advance()
		require.Equal(t, finishing, p.phase())
		time.Sleep(time.Hour)

		close(stop)
		stopped := time.Now()
		p.advance()
		require.Equal(t, draining, p.phase())
		time.Sleep(time.Second)
		p.advance()
		<-p.drainTimedOut
		require.Equal(t, time.Minute, time.Since(stopped))
	})
}

// Receive closes enough when it returns, which can be after its context has ended.
func TestDrainingIsTheLastPhase(t *testing.T) {
	enough := make(chan struct{})
	stop := make(chan struct{})
	p := newPhases(phasesConfig{enough: enough, stop: stop})
	close(stop)
	p.advance()
	close(enough)
	p.advance()
	require.Equal(t, draining, p.phase())
}
