package agent

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Guarantee of agent: Results and next jobs.
func TestStagedJobsExistOnlyAfterTheCompletion(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		c.enqueue(1)
		stage := func() (receipt, id string) {
			receipt = s.do(200, "POST take/q", "").next().Receipt
			s.do(202, "POST enqueue/next?delay=1h&job="+receipt, "later")
			id = s.do(202, "POST enqueue/next?key=k&job="+receipt, "now").next().ID
			require.Empty(t, c.states("next"))
			return receipt, id
		}
		for _, end := range []string{"POST fail/", "POST snooze/"} {
			receipt, _ := stage()
			s.do(204, end+receipt+"?delay=1s", "")
		}
		receipt, id := stage()
		s.do(204, "POST complete/"+receipt, "")
		require.ElementsMatch(t, []queue.State{queue.Ready, queue.Delayed}, c.states("next"))
		require.Equal(t, "now", s.do(200, "GET get/next?id="+id, "").next().Data)
		s.refused(errConflict, "POST enqueue/next?job="+receipt, "")
	})
}

// Guarantee of agent: Results and next jobs.
func TestCanceledJobStoresNoStagedJob(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		c.enqueue(1)
		job := s.do(200, "POST take/q", "").next()
		s.do(202, "POST enqueue/next?job="+job.Receipt, "")
		s.do(200, "POST cancel/q?id="+job.ID, "")
		c.Elapse(time.Second)
		s.refused(errLost, "POST enqueue/next?job="+job.Receipt, "")
		s.refused(errLost, "POST complete/"+job.Receipt, "")
		require.Empty(t, c.states("next"))
	})
}

func TestStagingIsRefusedAtTheCall(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		c.enqueue(1)
		holder := s.do(201, "POST enqueue/next?key=k", "").next().ID
		receipt := s.do(200, "POST take/q", "").next().Receipt
		staging := "POST enqueue/next?job=" + receipt
		require.Equal(t, holder, s.refused(errDuplicate, staging+"&key=k", "").ID)
		s.refused(errFull, staging+"&max-length=1", "")
		s.refused(errInvalid, staging+"&priority=7", "")
		s.refused(errInvalid, staging, "", "Idempotency-Key", "a")
		s.refused(errInvalid, "POST enqueue/next?job="+s.do(200, "POST lock/a", "").next().Receipt, "")
		s.do(204, "POST complete/"+receipt, "")
		require.Len(t, c.states("next"), 1)
	})
}

func TestConcurrentStagingLosesNoJob(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(1)
		p := c.sidecar(Config{}).connect()
		work := p.work("q", 1)
		job := p.started()
		const jobs = 40
		for range jobs {
			p.order("enqueue", "next", "query", "job="+job.Receipt)
		}
		for range jobs {
			require.Equal(t, 202, p.expect(eventDone).Status)
		}
		p.on(job.N, "complete")
		p.on(work, "release")
		p.done(work, 204)
		require.Len(t, c.states("next"), jobs)
	})
}

func TestStagingRefusesWhatTheCompletionCouldNotStore(t *testing.T) {
	for _, job := range []string{
		"next?header=n:%s", "next?key=%s", "next?key=%s&replace=true", "next?tenant=%s&delay=1h", "next?group=%s",
		"next?max-length=500&key=%s", "queue-%s?key=k&replace=true&tenant=acme&keep-result=1h",
	} {
		t.Run(job, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				s := c.sidecar(Config{}).withoutPadding()
				c.enqueue(1, queue.Unique("k"), queue.KeepResult(time.Hour))
				receipt := s.do(200, "POST take/q", "").next().Receipt
				status := 202
				for i := 0; i <= stagedOpsMax && status == 202; i++ {
					request := "POST enqueue/" + fmt.Sprintf(job, strconv.Itoa(i)) + "&job=" + receipt
					status = (<-s.start(t.Context(), request, "")).StatusCode
				}
				require.Equal(t, 413, status)
				s.do(204, "POST complete/"+receipt+"?result=body&delay=1h", "1")
			})
		})
	}
}

func TestStagingRefusesPayloadsThatTheCompletionCouldNotStore(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		c.enqueue(1)
		receipt := s.do(200, "POST take/q", "").next().Receipt
		staging := "POST enqueue/next?job=" + receipt
		half := strings.Repeat("x", bodyBytesMax/2)
		s.do(202, staging+"&key=k", half)
		s.refused(errDuplicate, staging+"&key=k", half)
		s.do(202, staging, half)
		require.Contains(t, s.refused(errTooLarge, staging, half).Detail, "1572864 bytes together")
		s.do(204, "POST complete/"+receipt, "")
		require.Len(t, c.states("next"), 2)
	})
}
