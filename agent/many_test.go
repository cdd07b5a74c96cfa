package agent

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// numberedLines returns a body with the payloads 0 to n-1.
func numberedLines(n int) string {
	var lines strings.Builder
	for i := range n {
		lines.WriteString(strconv.Itoa(i) + "\n")
	}
	return lines.String()
}

// enqueueLines makes a bulk request to the queue "q", and returns the IDs of its response or problem.
func (s *sidecar) enqueueLines(status int, query, body string, headers ...string) []string {
	s.t.Helper()
	var response struct{ IDs []string }
	require.NoError(s.t, json.NewDecoder(s.do(status, "POST enqueue-many/q?"+query, body, headers...).lines).Decode(&response))
	return response.IDs
}

// payloadsOf returns the payloads of jobs in the queue "q".
func (s *sidecar) payloadsOf(ids []string) (payloads []string) {
	for _, id := range ids {
		job := s.do(200, "GET get/q?id="+id, "").next()
		payloads = append(payloads, job.Data+string(job.Base64))
	}
	return payloads
}

func TestSavedLinesReadLikeCleanOnes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		clean := s.enqueueLines(201, "", "a\n b \n", "Idempotency-Key", "k")
		require.Equal(t, []string{"a", " b "}, s.payloadsOf(clean))
		for _, saved := range []string{"a\n b ", "a\r\n b \r\n", "\uFEFFa\r\n b "} {
			require.Equal(t, clean, s.enqueueLines(201, "", saved, "Idempotency-Key", "k"))
		}
	})
}

func TestBadBulkRequestsChangeNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for _, bad := range []struct {
			want         problemType
			body, detail string
		}{
			{errInvalid, "", "the body has no line"},
			{errInvalid, "\uFEFF", "the body has no line"},
			{errInvalid, "a\n\nb\n", "line 2 is empty"},
			{errInvalid, "a\r\nb\r\n \r\n", "line 3 is empty"},
			{errInvalid, "a\rb\r", "line 1 has a carriage return"},
			{errInvalid, "\xff\xfea\x00\n\x00", "line 1 has a NUL byte"},
			{errTooLarge, numberedLines(combined.BulkJobsMax + 1), "limit of 2048 lines"},
		} {
			require.Contains(t, s.refused(bad.want, "POST enqueue-many/q", bad.body).Detail, bad.detail)
		}
		p := s.connect()
		half := frame{"data": strings.Repeat("x", bodyBytesMax/2+1)}
		require.Contains(t, p.call(400, "enqueue-many", "q").Body.Detail, "has 0 jobs")
		require.Contains(t, p.call(400, "enqueue-many", "q", "data", "a").Body.Detail, "must be in the field jobs")
		require.Contains(t, p.call(400, "enqueue-many", "q", "jobs", []frame{{}, {"query": "delay=1s"}}).Body.Detail, "job 2 has a query")
		require.Contains(t, p.call(413, "enqueue-many", "q", "jobs", []frame{half, half}).Body.Detail, "1048578 bytes")
		require.Contains(t, p.call(413, "enqueue-many", "q", "jobs", make([]frame, 2049)).Body.Detail, "2049 jobs")
		keys, err := c.c.Get(t.Context(), "q/", client.Prefix())
		require.NoError(t, err)
		require.Empty(t, keys.KVs)
	})
}

func TestBulkOrderIsRepeatedOnAnyAgent(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		first, second := c.sidecar(Config{}), c.sidecar(Config{})
		jobs := []frame{{"data": "a\n"}, {"data_base64": []byte{0xff}}, {"value": []int{1}}, {"data": ""}}
		order := []any{"jobs", jobs, "key", "k", "query", "tenant=acme&delay=1h"}
		ids := first.connect().call(201, "enqueue-many", "q", order...).Body.IDs
		require.Equal(t, []string{"a\n", "\xff", "[1]", ""}, first.payloadsOf(ids))
		last := first.do(200, "GET get/q?id="+ids[3], "").next()
		require.Equal(t, []string{"acme", "delayed"}, []string{last.Tenant, last.State})

		p := second.connect()
		require.Equal(t, ids, p.call(201, "enqueue-many", "q", order...).Body.IDs)
		conflict := p.call(409, "enqueue-many", "q", "jobs", jobs[:3], "key", "k", "query", "tenant=acme")
		require.Contains(t, conflict.Body.Detail, `key "k" was used with other jobs`)
		stats, err := c.queue("q").Stats(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int{0, 4}, []int{stats.Ready, stats.Delayed})
	})
}

func TestPackedBulkJobsAreFollowedByID(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		require.NoError(t, c.queue("q").KeepFinished(t.Context(), time.Hour, 1000))
		ids := s.enqueueLines(201, "", numberedLines(100))
		require.Contains(t, ids[2], ".", "the job is packed")
		require.True(t, s.do(200, "POST cancel/q?id="+ids[1], "").next().Removed)
		require.Equal(t, []string{"0", "2"}, s.payloadsOf([]string{ids[0], ids[2]}))
		waited := s.waiter("GET wait/q?id=" + ids[3])
		watched := s.do(200, "GET watch/q?id="+ids[2], "")
		state := watched.next()
		require.Equal(t, "ready", state.State)

		p := s.connect()
		p.work("q", 1)
		for range 99 {
			held := p.started()
			require.NotEqual(t, ids[1], held.Item.ID)
			if held.Item.ID == ids[3] {
				p.on(held.N, "fail", "query", "dead=true")
			} else {
				p.on(held.N, "complete")
			}
		}
		p.expectNothing(time.Second)
		require.Equal(t, "dead", await(t, waited, 200).next().State)
		for lines := 0; lines < 20 && state.Ended.IsZero(); lines++ {
			state = watched.next()
		}
		require.Equal(t, "done", state.State)
	})
}

func TestBulkProblemNamesTheJobsThatWereAdded(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		require.NoError(t, c.c.SetQuota(t.Context(), "q/", 512<<10))
		body := strings.Repeat(strings.Repeat("x", 1000)+"\n", 1000)
		added := s.enqueueLines(507, "attempts=3", body, "Idempotency-Key", "k")
		require.NotEmpty(t, added)
		require.Equal(t, len(added), c.readyJobs("q"))
		require.Equal(t, added, s.enqueueLines(507, "attempts=3", body, "Idempotency-Key", "k"))

		require.NoError(t, c.c.SetQuota(t.Context(), "q/", 64<<20))
		c.Elapse(time.Minute) // producers notice the quota
		require.Equal(t, added, s.enqueueLines(201, "attempts=3", body, "Idempotency-Key", "k")[:len(added)])
		require.Equal(t, 1000, c.readyJobs("q"))
	})
}

func TestOutageAfterSomeJobsDoesNotClaimThatNothingChanged(t *testing.T) {
	require.Equal(t, errUnavailable, typeOf(bulkError(client.ErrClosed, "")))
	p := newProblem(bulkError(&combined.PartialError{IDs: []string{"a"}, Err: client.ErrClosed}, ""))
	require.Equal(t, errUncertain.status, p.Status)
	require.Equal(t, []queue.ID{"a"}, p.IDs)
}
