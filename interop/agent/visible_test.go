package agent

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestCallerIsVisible(t *testing.T) {
	s := newParallelSite(t, 1)
	c := s.lastingClient()
	a := s.agent(longTTL)
	host, err := os.Hostname()
	require.NoError(t, err)
	eachLanguage(s, func(p *programs) {
		q := p.openQueue(c)
		id, err := q.Enqueue(s.ctx, []byte("1"), queue.Attempts(1))
		require.NoError(p.t, err)
		worker := p.startStreams(a.URL, "visible")
		pid := worker.cmd.Process.Pid
		process := fmt.Sprintf("%s/%d", host, pid)

		require.True(p.t, worker.lines.Scan(), "the lock is not refused")
		require.Contains(p.t, worker.lines.Text(), process)
		require.Contains(p.t, worker.lines.Text(), "since")
		require.Equal(p.t, process, p.ownerOf(c, "-plain"))
		require.Equal(p.t, "billing", p.ownerOf(c, "-owned"))
		leader, err := election.New[[]byte](c, p.name+"-leader").Leader(s.ctx)
		require.NoError(p.t, err)
		require.Equal(p.t, process, leader.ID)

		p.await("the job does not fail", func() bool { return p.stats(q).Dead == 1 })
		workers := p.stats(q).Workers
		require.Len(p.t, workers, 1)
		require.Equal(p.t, []any{host, pid, 3}, []any{workers[0].Host, workers[0].PID, workers[0].Concurrency})
		job, err := q.Get(s.ctx, id)
		require.NoError(p.t, err)
		require.Len(p.t, job.History, 1)
		require.Equal(p.t, fmt.Sprintf("%s:%d", host, pid), job.History[0].Worker)
		worker.terminate()

		p.expectTraceback(a.URL, id, job.History[0].Worker)
	})
}

func (p *programs) ownerOf(c *client.Client, suffix string) string {
	info, err := lock.Inspect(p.ctx, c, p.name+suffix)
	require.NoError(p.t, err)
	require.Len(p.t, info.Holders, 1)
	return info.Holders[0].Owner
}

// expectTraceback checks what another process gets for a job that has failed in the scenario "visible".
func (p *programs) expectTraceback(url string, id queue.ID, worker string) {
	lastError, handler := "KeyError('no address')", "send_invoice"
	if p.language == "node" {
		lastError, handler = "TypeError: no address", "sendInvoice"
	}
	p.env = []string{"JOB=" + string(id)}
	reader := p.startStreams(url, "traceback").expect(lastError).expect(worker + " " + lastError)
	var traceback strings.Builder
	for reader.lines.Scan() {
		fmt.Fprintln(&traceback, reader.lines.Text())
	}
	reader.succeed()
	require.Contains(p.t, traceback.String(), handler)
	require.Contains(p.t, traceback.String(), streamScripts[p.language])
}
