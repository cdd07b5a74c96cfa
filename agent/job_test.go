package agent

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (s *sidecar) getJobOf(id string) fields {
	s.t.Helper()
	return s.do(200, "GET get/q?id="+id, "").next()
}

func (s *sidecar) removes(query string) bool {
	s.t.Helper()
	return s.do(200, "POST cancel/q?"+query, "").next().Removed
}

func TestGetFollowsAJobToItsResult(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		due := time.Now().Add(5 * time.Second).Truncate(time.Second).In(time.FixedZone("", 2*60*60))
		id := s.do(201, "POST enqueue/q?keep-result=1m&group=g&at="+url.QueryEscape(due.Format(time.RFC3339)), "7").next().ID
		delayed := s.getJobOf(id)
		require.Equal(t, []string{"delayed", "7", "g"}, []string{delayed.State, delayed.Data, delayed.Group})
		require.True(t, due.Equal(delayed.Due), delayed.Due)
		c.Elapse(5 * time.Second)
		require.Equal(t, "ready", s.getJobOf(id).State)

		s.do(204, "POST fail/"+s.do(200, "POST take/q", "").next().Receipt+"?delay=1s", "no paper")
		failed := s.getJobOf(id)
		require.Equal(t, []any{"delayed", 1, "no paper"}, []any{failed.State, failed.Attempts, failed.LastError})
		receipt := s.do(200, "POST take/q", "").next().Receipt
		require.Equal(t, "running", s.getJobOf(id).State)
		s.do(204, "GET wait/q?wait=0&id="+id, "")
		s.do(204, "GET wait/q?wait=1s&id="+id, "")

		waiter := s.waiter("GET wait/q?id=" + id)
		s.do(204, "POST complete/"+receipt+"?result=body", "\ufeff{\r\n\"pages\": 12345678901234567890}\n")
		for _, done := range []fields{await(t, waiter, 200).next(), s.getJobOf(id), s.do(200, "GET wait/q?wait=0&id="+id, "").next()} {
			require.Equal(t, "done", done.State)
			require.Equal(t, `{"pages":12345678901234567890}`, string(done.Result)) //nolint:testifylint // JSONEq would round the number
			require.NotZero(t, done.Ended)
		}
		c.Elapse(2 * time.Minute)
		s.refused(errNoJob, "GET get/q?id="+id, "")
	})
}

func TestResultsPassBetweenGoAndTheAgent(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		q := c.queue("q")
		id := s.do(201, "POST enqueue/q?keep-result=1h", "").next().ID
		jobs, done, err := q.Receive(t.Context(), 1)
		require.NoError(t, err)
		require.NoError(t, jobs[0].SetResult("from Go"))
		require.NoError(t, jobs[0].Ack(t.Context()))
		done()
		require.JSONEq(t, `"from Go"`, string(s.do(200, "GET wait/q?id="+id, "").next().Result))

		for query, want := range map[string]string{"?result=body": "7", "": ""} {
			id, err := q.Enqueue(t.Context(), nil, queue.KeepResult(time.Hour))
			require.NoError(t, err)
			s.do(204, "POST complete/"+s.do(200, "POST take/q", "").next().Receipt+query, "7")
			res, err := q.Wait(t.Context(), id)
			require.NoError(t, err)
			require.Equal(t, want, string(res.Value))
		}
	})
}

func TestWaitReportsADeadOrCanceledJob(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		id := s.do(201, "POST enqueue/q?attempts=1", "").next().ID
		waiter := s.waiter("GET wait/q?id=" + id)
		s.do(204, "POST fail/"+s.do(200, "POST take/q", "").next().Receipt, "no paper")
		for _, dead := range []fields{await(t, waiter, 200).next(), s.getJobOf(id)} {
			require.Equal(t, []string{"dead", "no paper"}, []string{dead.State, dead.LastError})
		}

		id = s.do(201, "POST enqueue/q?keep-result=1h&delay=1h", "").next().ID
		waiter = s.waiter("GET wait/q?id=" + id)
		require.True(t, s.removes("id="+id))
		require.Equal(t, "urn:latchkey:no-job", await(t, waiter, 404).next().Type)
		require.False(t, s.removes("id="+id))
	})
}

func TestMissingJobCreatesNoQueue(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		findsNothing := func(id string) {
			s.refused(errNoJob, "GET get/q?id="+id, "")
			s.refused(errNoJob, "GET wait/q?id="+id, "")
			require.False(t, s.removes("id="+id))
			require.False(t, s.removes("key="+id))
		}
		isMissing := func() {
			_, err := queue.Open[string](t.Context(), c.c, "q", queue.MustExist())
			require.ErrorIs(t, err, queue.ErrNoQueue)
		}
		findsNothing("7")
		isMissing()
		id := s.do(201, "POST enqueue/q", "").next().ID
		for _, other := range []string{"7", "..%2F", "%00", "ffff" + id[4:], id + "0"} {
			findsNothing(other)
		}
		require.NoError(t, queue.Delete(t.Context(), c.c, "q"))
		findsNothing(id)
		isMissing()
	})
}

// Guarantee of agent: Results and next jobs.
func TestReplaceAndCancelReachARunningJob(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for name, change := range map[string]func(id string){
			"id":  func(id string) { require.True(t, s.removes("id="+id)) },
			"key": func(string) { require.True(t, s.removes("key=k")) },
			"replace": func(string) {
				replacement := s.do(201, "POST enqueue/q?key=k&replace=true&delay=1h", "").next().ID
				require.True(t, s.removes("id="+replacement))
			},
		} {
			s.do(201, "POST enqueue/q?key=k&keep-result=1h", "")
			hold := s.do(200, "POST take/q", "")
			job := hold.next()
			change(job.ID)
			require.True(t, hold.last().Canceled, name)
			s.refused(errLost, "POST complete/"+job.Receipt+"?result=body&delay=0s", "7")
			s.refused(errNoJob, "GET get/q?id="+job.ID, "")
			s.do(204, "POST take/q?wait=5s", "")
		}
	})
}

func TestDebounceLetsARunningJobFinish(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		const edit = "POST enqueue/q?key=doc&until=start&replace=true&group=doc&delay=1s"
		s.do(201, edit, "1")
		s.do(201, edit, "2")
		job := s.do(200, "POST take/q", "").next()
		require.Equal(t, "2", job.Data)
		s.do(201, edit, "3")
		s.do(201, edit, "4")
		s.do(204, "POST take/q?wait=3s", "")
		s.do(204, "POST complete/"+job.Receipt, "")
		require.Equal(t, "4", s.do(200, "POST take/q", "").next().Data)
	})
}

// Guarantee of agent: Results and next jobs.
func TestCompletionAddsTheNextJobOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q?key=k&group=g&header=a:b&keep-result=1h", "7")
		job := s.do(200, "POST take/q", "").next()
		for _, due := range []func() string{
			func() string { return "delay=20s" },
			func() string { return "key=k&at=" + time.Now().Add(20*time.Second).UTC().Format(time.RFC3339Nano) },
		} {
			began := time.Now()
			complete := "POST complete/" + job.Receipt + "?result=body&" + due()
			s.do(204, complete, "1")
			s.do(204, complete, "1")
			require.Equal(t, "done", s.getJobOf(job.ID).State)
			next := s.refused(errDuplicate, "POST enqueue/q?key=k", "").ID
			job = s.do(200, "POST take/q", "").next()
			require.InDelta(t, 20*time.Second, time.Since(began), float64(time.Second))
			require.Equal(t, []any{next, "7", "g", map[string]string{"a": "b"}}, []any{job.ID, job.Data, job.Group, job.Headers})
		}
		s.do(204, "POST complete/"+job.Receipt, "")
		s.do(204, "POST take/q?wait=30s", "")
	})
}

func TestJobThatHasTheKeyContinuesTheSeries(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q?key=k&until=start", "old")
		job := s.do(200, "POST take/q", "").next()
		s.do(201, "POST enqueue/q?key=k&delay=1h", "new")
		s.do(204, "POST complete/"+job.Receipt+"?key=k&delay=0s", "")
		s.refused(errNoJob, "GET get/q?id="+job.ID, "")
		s.do(204, "POST take/q?wait=5s", "")
	})
}

// Guarantee of agent: Results and next jobs.
func TestRefusedCompletionFailsTheAttempt(t *testing.T) {
	large := `"` + strings.Repeat("x", bodyBytesMax*9/10) + `"`
	growing := `"` + strings.Repeat("<", bodyBytesMax/2) + `"` // Go's JSON escapes it
	for name, row := range map[string]struct{ enqueue, payload, complete, result, reason string }{
		"forgotten key":           {enqueue: "key=k&until=start", complete: "delay=1s", reason: "name the key again"},
		"large result":            {enqueue: "attempts=1", complete: "result=body", result: growing, reason: "the limit is"},
		"large result and repeat": {enqueue: "attempts=1&keep-result=1h", payload: large, complete: "result=body&delay=1s", result: large, reason: "together"},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				s := c.sidecar(Config{})
				s.do(201, "POST enqueue/q?"+row.enqueue, row.payload)
				job := s.do(200, "POST take/q", "").next()
				require.Contains(t, s.refused(errLost, "POST complete/"+job.Receipt+"?"+row.complete, row.result).Detail, row.reason)
				dead := s.do(200, "GET wait/q?wait=1m&id="+job.ID, "").next()
				require.Equal(t, "dead", dead.State)
				require.Contains(t, dead.LastError, row.reason)
			})
		})
	}
}

func TestWindowDoesNotEndASeriesInSilence(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		id, err := c.queue("q").Enqueue(t.Context(), nil, queue.Unique("k", queue.Window(time.Hour)), queue.Attempts(1))
		require.NoError(t, err)
		repeatIsRefused := func() {
			receipt := s.do(200, "POST take/q", "").next().Receipt
			require.Contains(t, s.refused(errLost, "POST complete/"+receipt+"?key=k&delay=0s", "").Detail, "window")
		}
		repeatIsRefused()
		require.Equal(t, "dead", s.getJobOf(string(id)).State)

		s.do(201, "POST enqueue/q?attempts=1", "")
		repeatIsRefused()

		require.True(t, s.removes("id="+string(id)))
		s.do(201, "POST enqueue/q?attempts=1", "")
		repeatIsRefused()
	})
}

func TestOutageFailsNoAttemptOfARepeatingJob(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q?key=k&attempts=1", "")
		job := s.do(200, "POST take/q", "").next()
		s.cut(6 * time.Second)
		s.do(204, "POST complete/"+job.Receipt+"?delay=0s", "")
		next := s.do(200, "POST take/q", "").next()
		require.NotEqual(t, job.ID, next.ID)
	})
}

func TestInvalidJobRequestsChangeNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		const at = "at=2030-01-01T00:00:00Z"
		for _, request := range []string{
			"POST enqueue/q?replace=true", "POST enqueue/q?until=start", "POST enqueue/q?delay=1s&" + at, "POST enqueue/q?keep-result=0s",
			"POST enqueue/q?at=2030-01-01T00:00:00", "POST enqueue/q?at=2030-01-01T00:00:00+02:00", "POST enqueue/q?attempts=0",
			"GET get/q", "GET wait/q", "POST cancel/q", "POST cancel/q?id=1&key=k",
		} {
			s.refused(errInvalid, request, "")
		}
		s.refused(errInvalid, "POST enqueue/q?replace=true", "", "Idempotency-Key", "7")
		_, err := queue.Open[string](t.Context(), c.c, "q", queue.MustExist())
		require.ErrorIs(t, err, queue.ErrNoQueue)

		s.do(201, "POST enqueue/q", "")
		receipt := s.do(200, "POST take/q", "").next().Receipt
		for query, body := range map[string]string{"key=k": "", "delay=1s&" + at: "", "result=body": "{", "result=BODY": "\"\xff\""} {
			s.refused(errInvalid, "POST complete/"+receipt+"?"+query, body)
		}
		s.do(204, "POST complete/"+receipt, "")

		s.do(201, "POST publish/t?max-age=1h", "")
		for _, request := range []string{"POST consume/t?group=g", "POST lock/l"} {
			receipt := s.do(200, request, "").next().Receipt
			s.refused(errInvalid, "POST complete/"+receipt+"?delay=1s", "")
			s.refused(errInvalid, "POST complete/"+receipt+"?result=body", "7")
			s.do(204, "POST complete/"+receipt, "")
		}
	})
}

func TestWaitsForResultsLeaveRoomForWorkers(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{MaxRequests: 1})
		id := s.do(201, "POST enqueue/q?keep-result=1h", "").next().ID
		waiter := s.waiter("GET wait/q?id=" + id)
		s.refused(errBusy, "GET wait/q?id="+id, "")
		require.Equal(t, "ready", s.getJobOf(id).State)
		s.do(204, "POST complete/"+s.do(200, "POST take/q", "").next().Receipt, "")
		await(t, waiter, 200)
	})
}

func TestDrainServesAWaitWhileAHandlerRuns(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/parents", "")
		parent := s.do(200, "POST take/parents", "").next()
		child := s.do(201, "POST enqueue/q?keep-result=1h", "").next().ID
		never := s.waiter("GET wait/q?id=" + s.do(201, "POST enqueue/q?delay=1h", "").next().ID)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go s.Shutdown(ctx)
		synctest.Wait()

		waiter := s.waiter("GET wait/q?id=" + child)
		other := c.sidecar(Config{})
		other.do(204, "POST complete/"+other.do(200, "POST take/q", "").next().Receipt, "")
		await(t, waiter, 200)
		s.do(204, "POST complete/"+parent.Receipt, "")
		await(t, never, 503)
	})
}

func TestJobRequestsWithoutTheCluster(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		id := s.do(201, "POST enqueue/q?key=k&keep-result=1h", "").next().ID
		waiter := s.waiter("GET wait/q?id=" + id)
		s.cut(40 * time.Second)
		c.Elapse(3 * time.Second)
		for _, request := range []string{"GET get/q?id=" + id, "GET wait/q?wait=1s&id=" + id, "POST cancel/q?id=" + id, "POST cancel/q?key=k"} {
			s.refused(errUnavailable, request, "")
		}
		other := c.sidecar(Config{})
		other.do(204, "POST complete/"+other.do(200, "POST take/q", "").next().Receipt, "")
		require.Equal(t, "done", await(t, waiter, 200).next().State)
	})
}

func TestMissingJobMayHaveAWrongID(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q", "job")
		require.Contains(s.t, s.refused(errNoJob, "GET get/q?id=typo", "").Detail, "the id is wrong")
	})
}
