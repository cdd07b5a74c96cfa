package agent

import (
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// listed is a response of items.
type listed struct {
	Jobs []fields
	Next string
}

func (l listed) ids() (ids []string) {
	for _, job := range l.Jobs {
		ids = append(ids, job.ID)
	}
	return ids
}

// page reads a page of the queue "q". after may be empty.
func (s *sidecar) page(query, after string) (page listed) {
	s.t.Helper()
	if after != "" {
		query += "&after=" + after
	}
	require.NoError(s.t, json.NewDecoder(s.do(200, "GET items/q?"+query, "").lines).Decode(&page))
	return page
}

// pagesFrom returns the IDs of all further pages, and the number of those pages.
func (s *sidecar) pagesFrom(query, after string) (ids []string, pages int) {
	s.t.Helper()
	for pages = 1; pages <= 1000; pages++ {
		page := s.page(query, after)
		ids = append(ids, page.ids()...)
		after = page.Next
		if after == "" {
			return ids, pages
		}
	}
	require.FailNow(s.t, "the listing does not end")
	return nil, 0
}

func TestItemsSelectsJobs(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		missing, err := s.do(200, "GET items/q", "").lines.ReadString('\n')
		require.NoError(t, err)
		require.JSONEq(t, `{"jobs":[]}`, missing)

		q := c.queue("q")
		require.NoError(t, q.KeepFinished(t.Context(), time.Hour, 10))
		add := func(query string) string { return s.do(201, "POST enqueue/q?"+query, query).next().ID }
		canceled := add("key=k")
		require.NoError(t, q.Cancel(t.Context(), queue.ID(canceled)))
		dead := add("key=k&tenant=acme")
		require.NoError(t, q.Bury(t.Context(), queue.ID(dead)))
		grouped := add("group=g")
		c.Elapse(time.Second)
		between := time.Now().UTC().Format(time.RFC3339Nano)
		keyed := add("key=k&delay=1h")
		ofTenant := add("tenant=acme")
		for query, want := range map[string][]string{
			"":                        {grouped, keyed, ofTenant},
			"state=READY":             {grouped, ofTenant},
			"state=delayed":           {keyed},
			"state=done":              nil,
			"state=finished&key=k":    {canceled},
			"state=dead&key=k":        {dead},
			"state=dead&error=buried": {dead},
			"state=dead&error=other":  nil,
			"key=k":                   {keyed},
			"tenant=acme":             {ofTenant},
			"group=g":                 {grouped},
			"since=" + between:        {keyed, ofTenant},
			"until=" + between:        {grouped},
		} {
			page := s.page(query, "")
			require.ElementsMatch(t, want, page.ids(), query)
			require.Empty(t, page.Next)
		}
		require.Equal(t, s.do(200, "GET get/q?id="+keyed, "").next(), s.page("key=k", "").Jobs[0])
		s.connect().call(200, "items", "q", "query", "key=k")
	})
}

func TestItemsRefusesBadParameters(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for _, query := range []string{
			"tenant=", "key=", "group=", "state=waiting", "limit=0", "limit=1001", "since=yesterday", "until=done", "after=17", "after=MTc",
		} {
			name, _, _ := strings.Cut(query, "=")
			require.Contains(t, s.refused(errInvalid, "GET items/q?"+query, "").Detail, "parameter "+name+"=")
		}
		s.enqueueLines(201, "", numberedLines(2))
		s.refused(errInvalid, "GET items/q?state=done&after="+s.page("limit=1", "").Next, "")
	})
}

func TestPagesAreLimitedInJobsAndBytes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		small := s.enqueueLines(201, "", numberedLines(200))
		for query, want := range map[string]int{"": 2, "limit=7": 29, "limit=200": 1} {
			ids, pages := s.pagesFrom(query, "")
			require.ElementsMatch(t, small, ids)
			require.Equal(t, want, pages, query)
		}
		large := s.enqueueLines(201, "group=g", strings.Repeat(strings.Repeat("x", 300<<10)+"\n", 3))
		large = append(large, s.enqueueLines(201, "group=g", strings.Repeat(`"`, 600<<10))...) // twice as much in JSON
		ids, pages := s.pagesFrom("group=g", "")
		require.Equal(t, large, ids)
		require.Equal(t, 2, pages)
	})
}

func TestJobsThatMoveBetweenPagesAreListedOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		q := c.queue("q", queue.WithShards(1))
		all := s.enqueueLines(201, "", numberedLines(40))
		all = append(all, s.enqueueLines(201, "delay=2h", numberedLines(10))...)
		first := s.page("limit=45", "")
		require.NoError(t, q.Reschedule(t.Context(), queue.ID(all[0]), time.Now().Add(3*time.Hour)))
		require.NoError(t, q.Reschedule(t.Context(), queue.ID(all[49]), time.Now().Add(time.Hour)))
		rest, _ := c.sidecar(Config{}).pagesFrom("limit=2", first.Next)
		require.Equal(t, all, append(first.ids(), rest...))
	})
}

func TestListingOutlastsACompaction(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		all := s.enqueueLines(201, "", numberedLines(150))
		first := s.page("", "")
		s.do(201, "POST enqueue/other", "")
		now, err := c.c.Get(t.Context(), "any")
		require.NoError(t, err)
		require.NoError(t, c.c.Compact(t.Context(), now.Revision))
		rest, _ := s.pagesFrom("", first.Next)
		require.ElementsMatch(t, all, append(first.ids(), rest...))
	})
}

func TestSearchThatOutlastsARequestGoesOnInTheNext(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		q := c.queue("q", queue.WithShards(1))
		c.sidecar(Config{}).enqueueLines(201, "attempts=1", numberedLines(2000))
		id, err := q.Enqueue(t.Context(), nil, queue.Unique("k"))
		require.NoError(t, err)
		slow := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			backoff.Sleep(ctx, 100*time.Millisecond)
			return invoke(ctx, method, req, reply, cc, opts...)
		}
		conf := client.Config{RequestTimeout: time.Second, DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(slow)}}
		ids, pages := c.sidecarWith(conf, Config{}).pagesFrom("key=k", "")
		require.Equal(t, []string{string(id)}, ids)
		require.Greater(t, pages, 1)
	})
}

func TestPagingReadsEachJobAboutOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const jobs = 10_000
		var traffic fixture.Traffic
		s := c.sidecarWith(traffic.Config(), Config{})
		for i := range jobs / 2000 {
			s.enqueueLines(201, "attempts="+strconv.Itoa(i+1), numberedLines(2000))
		}
		traffic.Keys.Store(0)
		ids, _ := s.pagesFrom("limit=1000", "")
		require.Len(t, ids, jobs)
		require.Less(t, traffic.Keys.Load(), int64(jobs*5/4))
	})
}
