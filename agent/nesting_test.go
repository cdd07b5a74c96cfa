package agent

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/jsondepth"
)

func nested(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

func TestDeepestValuesCanBeRead(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		p := s.connect()
		deepest, payload := nested(jsondepth.Max), nested(20_000) // a payload is only bytes
		id := s.do(201, "POST enqueue/q?keep-result=1h", payload).next().ID
		job := s.do(200, "POST take/q", "").next()
		require.Equal(t, payload, job.Data)

		s.do(204, "POST progress/"+job.Receipt, deepest)
		c.Elapse(2 * time.Second)
		for _, route := range []string{"get/q?id=" + id, "last-progress/" + job.Receipt, "watch/q?id=" + id} {
			require.Equal(t, deepest, string(s.do(200, "GET "+route, "").next().Progress), route)
		}
		page, err := io.ReadAll(s.do(200, "GET items/q", "").lines)
		require.NoError(t, err)
		require.Contains(t, string(page), payload)

		s.do(204, "POST complete/"+job.Receipt+"?result=body", deepest)
		for _, route := range []string{"get", "wait", "watch"} {
			require.Equal(t, deepest, string(s.do(200, "GET "+route+"/q?id="+id, "").next().Result), route)
		}
		require.Equal(t, deepest, string(p.call(200, "get", "q", "query", "id="+id).Body.Result))

		p.work("albums", 1, "query", "follow-up=true")
		s.do(204, "POST seal/"+s.do(200, "POST batch/albums?id=a", deepest).next().Receipt, "")
		require.Equal(t, deepest, p.started().Item.Data)
	})
}

func TestDeeperValuesAreRefused(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		for _, depth := range []int{jsondepth.Max + 1, 10_000} {
			const rule = "levels of nesting; the limit is 500"
			id := s.do(201, "POST enqueue/q?keep-result=1h&attempts=1", "").next().ID
			receipt := s.do(200, "POST take/q", "").next().Receipt
			s.refused(errTooLarge, "POST progress/"+receipt, nested(depth))
			require.Contains(t, s.refused(errLost, "POST complete/"+receipt+"?result=body", nested(depth)).Detail, rule)
			require.Contains(t, s.getJobOf(id).LastError, rule)
			require.Contains(t, s.refused(errInvalid, "POST batch/albums?id=a", nested(depth)).Detail, rule)
		}
		require.Contains(t, s.refused(errInvalid, "POST batch/albums?id=a", nested(10_001)).Detail, "at most 500 levels")
	})
}
