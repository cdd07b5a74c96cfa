//go:build integration

package holds

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// startTime is how long a successor may take to start once nothing keeps it out.
const startTime = time.Second

// needs are the times that a holder takes to stop: none, and just within, or beyond, the stop time and the TTL.
var needs = []time.Duration{0, stopTime - 100*time.Millisecond, 6 * time.Second, ttl - 500*time.Millisecond, 25 * time.Second}

// overrunWarning matches what the client and the recipes log when a wait for a holder runs out.
var overrunWarning = regexp.MustCompile(regexp.QuoteMeta(loglimit.OverrunWarning) + "|has not returned|still running one TTL|it is abandoned")

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	m.Run()
}

// cell is one trial of the matrix.
type cell struct {
	kind     kind
	end      end
	need     time.Duration
	neighbor neighbor
}

func (c cell) name() string { return fmt.Sprintf("%s/%v/%s", c.end.name, c.need, c.neighbor.name) }

// TestEveryHoldAtEveryEnd needs no goleak: a bubble fails if a goroutine outlives it.
//
// Guarantee of docs/guarantees.md: Stop time.
func TestEveryHoldAtEveryEnd(t *testing.T) {
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			for _, c := range cellsOf(k) {
				t.Run(c.name(), func(t *testing.T) {
					t.Logf("replay: LATCHKEY_TEST_FULL=1 go test -tags=integration ./tests/holds -run '^%s$'", t.Name())
					bubble.Test(t, c.try)
				})
			}
		})
	}
}

// cellsOf returns the cells of a row that the run's level includes.
func cellsOf(k kind) (cells []cell) {
	for _, e := range ends {
		for _, need := range needs {
			for _, n := range neighbors {
				if c := (cell{kind: k, end: e, need: need, neighbor: n}); c.isSampled() {
					cells = append(cells, c)
				}
			}
		}
	}
	return cells
}

// isSampled chooses by the cell's name, so that a new row or column does not change the other choices. Each kind always has the
// two cells in which the client decides most: it reconnects after a loss, and the holder finishes at once or late.
func (c cell) isSampled() bool {
	if c.end.name == "reconnect" && c.neighbor.isNone() && (c.need == 0 || c.need == 6*time.Second) {
		return true
	}
	return crc32.ChecksumIEEE([]byte(c.kind.name+c.name()))%testrun.Size[uint32](25, 25, 1) == 0
}

func (c cell) try(t *testing.T) {
	tr := newTrial(t, client.Config{})
	if !c.neighbor.isNone() {
		c.neighbor.start(tr)
	}
	tr.contend(c.kind, c.need)
	c.end.cause(tr)
	causeOver := time.Now()
	ended := tr.ended.await(t)
	waited := tr.succeeded.await(t).Sub(ended)

	if earliest := c.earliest(); earliest > 0 {
		assert.GreaterOrEqual(t, waited, earliest, "safety: the successor has started too soon after the end of the holder's context")
	}
	assert.LessOrEqual(t, waited, c.latest(causeOver.Sub(ended)), "liveness: the successor has started too late")
	if c.neighbor.isNone() && c.end.function != noWait {
		bubble.Sleep(time.Until(ended.Add(min(c.need, ttl) + soon)))
		c.checkLog(t, tr.holder.log.String(), waited)
	}
	if c.neighbor.isNone() && c.end.expires && !c.end.staysCutOff {
		bubble.Sleep(time.Until(ended.Add(max(stopTime, min(c.need, ttl), causeOver.Sub(ended)) + startTime)))
		_, err := tr.successor.client.TimeToLive(t.Context(), tr.session.ID())
		assert.ErrorIs(t, err, client.ErrLeaseNotFound, "liveness: the client keeps the lease although its wait for the holder is over")
	}
}

// earliest returns the time from the end of the holder's context before which the successor must not start.
func (c cell) earliest() time.Duration {
	earliest := min(c.need, c.end.waitFor(c.kind).atLeast)
	if c.end.expires && !c.kind.is(consumer|id) {
		return max(earliest, stopTime)
	}
	return earliest
}

// latest returns the time by which the successor must have started, if the cause of the end is over after causeTime.
func (c cell) latest(causeTime time.Duration) time.Duration {
	limit := c.end.waitFor(c.kind).atMost
	if c.end.closesClient && !c.neighbor.isNone() {
		limit = max(limit, c.end.function.atMost) // Close revokes no lease before the neighbor has had its time
	}
	free := max(causeTime, min(c.need, limit))
	if c.end.expires {
		free = max(free, stopTime)
	}
	if c.kind.is(delayed) && (!c.end.cancels || c.end.closesClient) {
		free += lockDelay + 2*ttl
	}
	return free + startTime
}

// checkLog checks invariant 4, for a successor that has started after waited.
func (c cell) checkLog(t *testing.T, log string, waited time.Duration) {
	orderly := c.kind.is(id) && c.end.closesClient // Client.Close is an orderly way to give up an id
	switch {
	case c.need < stopTime:
		assert.NotRegexp(t, overrunWarning, log, "the holder has finished in time")
	case waited < c.need && !orderly:
		assert.Regexp(t, overrunWarning, log, "the successor has started beside the holder")
	}
}
