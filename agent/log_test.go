package agent

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// countLogged waits until the bubble is idle, and returns how often the log has phrase.
func countLogged(log *logtest.Recorder, phrase string) int {
	synctest.Wait()
	return strings.Count(log.String(), phrase)
}

func (c *cluster) loggingSidecar(conf Config) (*sidecar, *logtest.Recorder) {
	log := new(logtest.Recorder)
	return c.sidecarWith(client.Config{Logger: log.Logger(slog.LevelInfo)}, conf), log
}

func TestRefusalsAreLoggedOnceAMinute(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, log := c.loggingSidecar(Config{MaxRequests: 2})
		s.do(200, "POST lock/a", "")
		s.refused(errHeld, "POST lock/a?wait=0", "")
		require.Zero(t, countLogged(log, "request failed"))
		s.do(200, "POST lock/b", "")
		for range 3 {
			s.refused(errBusy, "POST lock/c", "")
			s.refused(errNotFound, "POST publish/missing", "")
		}
		require.Equal(t, 1, countLogged(log, "type=busy"))
		require.Equal(t, 1, countLogged(log, "type=not-found"))
	})
}

func TestAbandonedLockIsLogged(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, log := c.loggingSidecar(Config{})
		s.do(200, "POST lock/closed?release=close", "").close()
		s.do(204, "POST release/"+s.do(200, "POST lock/released", "").next().Receipt, "")
		s.do(200, "POST lock/killed", "").close()
		c.Elapse(promiseMax + time.Second)
		require.Equal(t, 1, countLogged(log, "without a release"))
		require.Equal(t, 1, countLogged(log, "name=killed"))
	})
}

func TestCallerThatOutlastsItsStopTimeIsLogged(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, log := c.loggingSidecar(Config{})
		s.do(201, "POST enqueue/slow-job", "work")
		s.do(200, "POST take/slow-job", "").next()
		s.do(200, "POST lock/slow-lock?release=explicit", "").next()
		s.do(200, "POST lock/without-receipt?release=close", "").next()
		receipt := s.do(200, "POST lock/prompt", "").next().Receipt
		var exiting sync.WaitGroup
		exiting.Go(func() { s.exit(0) })
		c.Elapse(time.Second)
		s.refused(errLost, "POST release/"+receipt, "")
		exiting.Wait()
		require.Equal(t, 2, countLogged(log, "has not finished within its stop time"))
		require.Equal(t, 2, countLogged(log, "name=slow-"))
	})
}

func TestIgnoredMaxAgeIsLogged(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, log := c.loggingSidecar(Config{})
		s.do(201, "POST publish/t?max-age=1m", "")
		s.do(201, "POST publish/t", "")
		s.do(201, "POST publish/t?max-age=24h", "")
		require.Zero(t, countLogged(log, "another retention"), "the age is raised")
		s.do(201, "POST publish/t?max-age=1h", "")
		require.Equal(t, 1, countLogged(log, "another retention"))
	})
}
