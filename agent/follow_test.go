package agent

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// until returns the first line of a watch that has the state and the progress.
func (r *reply) until(state, progress string) fields {
	r.t.Helper()
	for range 10 {
		if f := r.next(); f.State == state && string(f.Progress) == progress {
			return f
		}
	}
	require.FailNow(r.t, "no line", "state %s, progress %s", state, progress)
	return fields{}
}

func (r *reply) ends() {
	r.t.Helper()
	_, err := r.lines.ReadByte()
	require.ErrorIs(r.t, err, io.EOF)
}

func TestProgressReachesGetAndTheNextAttempt(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		id := s.do(201, "POST enqueue/q?key=file&keep-result=1h", "7").next().ID
		receipt := s.do(200, "POST take/q", "").next().Receipt
		s.do(204, "POST progress/"+receipt, "\ufeff{\"rows\": 1}\r\n")
		c.Elapse(3 * time.Second)
		running := s.do(200, "GET get/q?key=file", "").next()
		require.Equal(t, []string{id, "running", "file", `{"rows":1}`}, []string{running.ID, running.State, running.Key, string(running.Progress)})

		s.do(204, "POST progress/"+receipt, "2")
		s.do(204, "POST fail/"+receipt+"?delay=0s", "no paper")
		s.refused(errConflict, "POST progress/"+receipt, "3")
		receipt = s.do(200, "POST take/q", "").next().Receipt
		require.Equal(t, "2", string(s.getJobOf(id).Progress))

		s.do(204, "POST complete/"+receipt, "")
		done := s.getJobOf(id)
		require.Equal(t, []any{"done", 1, ""}, []any{done.State, done.Attempts, done.LastError})
		require.Empty(t, done.Progress)
		require.Zero(t, done.Time, "the clients would expect a payload")
		s.refused(errNoJob, "GET get/q?key=file", "")
	})
}

func TestRefusedProgressKeepsTheHold(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q", "")
		receipt := s.do(200, "POST take/q", "").next().Receipt
		for _, body := range []string{"", "{", "1 2", "\"\xff\""} {
			s.refused(errInvalid, "POST progress/"+receipt, body)
		}
		text := func(size int) string { return `"` + strings.Repeat("x", size-2) + `"` }
		require.Contains(t, s.refused(errTooLarge, "POST progress/"+receipt, text(4097)).Detail, "4096")
		s.do(204, "POST progress/"+receipt, text(4096))
		s.do(204, "POST complete/"+receipt, "")

		s.refused(errReceipt, "POST progress/unknown", "1")
		s.do(201, "POST publish/t?max-age=1h", "")
		for _, request := range []string{"POST consume/t?group=g", "POST lock/l"} {
			receipt := s.do(200, request, "").next().Receipt
			s.refused(errInvalid, "POST progress/"+receipt, "1")
			s.do(204, "POST complete/"+receipt, "")
		}
	})
}

func TestProgressOfACanceledJobReportsTheLoss(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q", "")
		hold := s.do(200, "POST take/q", "")
		job := hold.next()
		s.removes("id=" + job.ID)
		hold.last()
		s.refused(errLost, "POST progress/"+job.Receipt, "1")
		s.refused(errLost, "POST release/"+job.Receipt, "")
		s.refused(errLost, "POST progress/"+job.Receipt, "1")
	})
}

// Guarantee of agent: Following a job.
func TestRecordChangesGetButNotWait(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		q := c.queue("q")
		require.NoError(t, q.KeepFinished(t.Context(), time.Hour, 100))
		expired, err := q.Enqueue(t.Context(), []byte("expired"), queue.TTL(time.Second), queue.KeepResult(time.Hour))
		require.NoError(t, err)
		ids := map[string]string{"expired": string(expired)}
		ids["replaced"] = s.do(201, "POST enqueue/q?key=k&keep-result=1h", "replaced").next().ID
		ids["canceled"] = s.do(201, "POST enqueue/q?key=k&keep-result=1h&replace=true", "canceled").next().ID
		require.True(t, s.removes("key=k"))
		c.Elapse(2 * time.Second)
		s.do(204, "POST take/q?wait=3s", "")
		ids["done"] = s.do(201, "POST enqueue/q", "done").next().ID
		s.do(204, "POST complete/"+s.do(200, "POST take/q", "").next().Receipt, "")

		for state, id := range ids {
			watch := s.do(200, "GET watch/q?id="+id, "")
			for _, job := range []fields{s.getJobOf(id), watch.next()} {
				require.Equal(t, []string{state, state}, []string{job.State, job.Data})
				require.NotZero(t, job.Ended)
			}
			watch.ends()
			s.refused(errNoJob, "GET wait/q?id="+id, "")
			s.refused(errNoJob, "GET wait/q?wait=0&id="+id, "")
			require.False(t, s.removes("id="+id))
		}
	})
}

func TestWatchFollowsAJobToItsEnd(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		id := s.do(201, "POST enqueue/q?keep-result=1h", "7").next().ID
		watch := s.do(200, "GET watch/q?id="+id, "")
		require.Equal(t, "ready", watch.next().State)
		receipt := s.do(200, "POST take/q", "").next().Receipt
		require.Equal(t, "running", watch.next().State)
		s.do(204, "POST progress/"+receipt, "50")
		require.Equal(t, "50", string(watch.next().Progress))
		s.do(204, "POST complete/"+receipt+"?result=body", "12")
		require.Equal(t, "12", string(watch.until("done", "").Result))
		watch.ends()

		id = s.do(201, "POST enqueue/q?key=k", "").next().ID
		watch = s.do(200, "GET watch/q?id="+id, "")
		s.do(204, "POST fail/"+s.do(200, "POST take/q", "").next().Receipt+"?dead=true", "no paper")
		require.Equal(t, "no paper", watch.until("dead", "").LastError)
		watch.ends()
		require.Equal(t, id, s.do(200, "GET get/q?key=k", "").next().ID)
	})
}

// Guarantee of agent: Following a job.
func TestWatchEndsWithAProblem(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for _, request := range []string{"GET watch/q", "GET watch/q?id=", "GET get/q?key=", "GET get/q?id=1&key=k"} {
			s.refused(errInvalid, request, "")
		}
		s.refused(errNoJob, "GET watch/q?id=7", "")
		for _, row := range []struct {
			end  func(id string)
			want problemType
		}{
			{func(id string) { s.removes("id=" + id) }, errNoJob},
			{func(string) { require.NoError(t, queue.Delete(t.Context(), c.c, "q")) }, errNoJob},
			{func(string) { s.Shutdown(context.Background()) }, errUnavailable},
		} {
			id := s.do(201, "POST enqueue/q?delay=1h", "").next().ID
			watch := s.do(200, "GET watch/q?id="+id, "")
			require.Equal(t, "delayed", watch.next().State)
			row.end(id)
			require.Equal(t, "urn:latchkey:"+row.want.name, watch.next().Type)
			watch.ends()
		}
	})
}

func TestQuietWatchHasHeartbeatsAndShortLines(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		watch := s.do(200, "GET watch/q?id="+s.do(201, "POST enqueue/q?delay=24h", "").next().ID, "")
		first, err := watch.lines.ReadString('\n')
		require.NoError(t, err)
		began := time.Now()
		_, err = watch.lines.Peek(1)
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(began), time.Second)
		repeated, err := watch.lines.ReadString('\n')
		require.NoError(t, err)
		require.Equal(t, strings.Repeat(" ", spacesMax)+first, repeated)
	})
}
