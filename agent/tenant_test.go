package agent

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestJobKeepsItsTenant(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		id := s.do(201, "POST enqueue/q?tenant=a%2Bb+%C3%A4&key=k", "").next().ID
		require.Equal(t, "a+b ä", s.do(200, "GET get/q?id="+id, "").next().Tenant)
		watch := s.do(200, "GET watch/q?id="+id, "")
		require.Equal(t, "a+b ä", watch.next().Tenant)
		watch.close()

		job := s.do(200, "POST take/q", "").next()
		require.Equal(t, "a+b ä", job.Tenant)
		s.do(204, "POST complete/"+job.Receipt+"?delay=1h", "")
		require.Equal(t, "a+b ä", s.do(200, "GET get/q?key=k", "").next().Tenant, "the next job")
	})
}

func TestBadTenantRequestChangesNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for request, want := range map[string]string{
			"enqueue/q?tenant=":                            "not empty",
			"enqueue/q?tenant=" + strings.Repeat("x", 257): "256 bytes",
			"enqueue/q?tenant=a&group=g":                   "cannot be combined",
			"pause/q":                                      "tenant is required",
			"pause/q?tenant=":                              "not empty",
			"resume/q":                                     "tenant is required",
			"limit/q":                                      "both required",
			"limit/q?running=3":                            "both required",
			"limit/q?running=3&rate=0&tenant=":             "not empty",
			"limit/q?running=3&rate=0&burst=2":             "needs a rate",
			"limit/q?running=-1&rate=0":                    "from 0",
			"limit/q?running=0&rate=-1":                    "from 0",
			"limit/q?running=0&rate=NaN":                   "from 0",
			"limit/q?reset=true":                           "tenant is required",
			"limit/q?reset=true&tenant=a&rate=0":           "cannot be combined",
		} {
			require.Contains(t, s.refused(errInvalid, "POST "+request, "").Detail, want, request)
		}
		s.refused(errNotFound, "POST pause/q?tenant=a", "")
		s.refused(errNotFound, "GET tenants/q", "")
		keys, err := c.c.Get(t.Context(), "", client.Prefix())
		require.NoError(t, err)
		require.Empty(t, keys.KVs)
	})
}

func TestPausedTenantWaits(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q?tenant=a", "")
		s.do(204, "POST pause/q?tenant=a", "")
		s.do(201, "POST enqueue/q?tenant=b", "")
		job := s.do(200, "POST take/q", "").next()
		require.Equal(t, "b", job.Tenant)
		s.do(204, "POST complete/"+job.Receipt, "")
		s.do(204, "POST take/q?wait=3s", "")

		s.do(204, "POST resume/q?tenant=a", "")
		require.Equal(t, "a", s.do(200, "POST take/q?wait=3s", "").next().Tenant)
	})
}

func TestLimitHoldsAcrossAgents(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s, other := c.sidecar(Config{}), c.sidecar(Config{})
		s.do(204, "POST limit/q?running=1&rate=0", "")
		for range 2 {
			s.do(201, "POST enqueue/q?tenant=a", "")
		}
		first := s.do(200, "POST take/q", "").next()
		other.do(204, "POST take/q?wait=2s", "")
		s.do(204, "POST complete/"+first.Receipt, "")
		other.do(200, "POST take/q?wait=5s", "")
	})
}

func TestOwnLimitsAreListedAndReset(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		list := func() string {
			body, err := io.ReadAll(s.do(200, "GET tenants/q", "").lines)
			require.NoError(t, err)
			return string(body)
		}
		s.do(204, "POST limit/q?running=3&rate=0", "")
		s.do(204, "POST limit/q?tenant=a&running=0&rate=0.5&burst=2", "")
		s.do(201, "POST enqueue/q?tenant=b&delay=1h", "")
		const b = `{"name":"b","ready":0,"delayed":1,"running":0,"limits":{"running":3,"rate":0,"burst":0},"own_limits":false,"paused":false}`
		const a = `{"name":"a","ready":0,"delayed":0,"running":0,"limits":{"running":0,"rate":0.5,"burst":2},"own_limits":true,"paused":false}`
		require.JSONEq(t, `{"tenants":[`+a+`,`+b+`]}`, list())

		s.do(204, "POST limit/q?tenant=a&reset=true", "")
		require.JSONEq(t, `{"tenants":[`+b+`]}`, list())
		st, err := c.queue("q").Stats(t.Context())
		require.NoError(t, err)
		require.Equal(t, queue.TenantLimits{Running: 3}, st.TenantLimits)
	})
}
