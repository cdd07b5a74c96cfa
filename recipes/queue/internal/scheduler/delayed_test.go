package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// A group waits for a delayed job far beyond the first page, and later owners of the shard do not read all the others.
func TestDelayedJobsAreScannedOnce(t *testing.T) {
	const delayed = 2000
	st, _ := manyJobs(0, nil)
	put := func(group string, due int64) (key string) {
		record := schema.Bound(st.rev) + "-00000002-00000001"
		key = schema.ItemKey(0, 0, record)
		if due > 0 {
			key = schema.DueKey(0, due, record)
		}
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, (&schema.Item{Job: schema.JobID(0, 0, record), Group: group}).Encode())}})
		return key
	}
	for i := range delayed {
		put([]string{"", fmt.Sprint("customer ", i)}[i%2], hour+int64(i))
	}
	known := &DelayedGroups{}
	// own lets a new scheduler run all that it can, and returns the groups of those jobs and how many keys it has read.
	own := func() (groups []string, read int) {
		s := onlyShard("a", Limits{})
		s.env.delayed = known
		s.take(schema.ParseToken(st.m[schema.TokenKey(0)]), false)
		for requests := next(s, 1, 8); len(requests) > 0; requests = next(s, 1, 8) {
			for _, r := range requests {
				response := st.txn(r.Txn)
				st.readElse(&r.Txn, response)
				for _, result := range response.Results {
					read += len(result.KVs)
				}
				r.Complete(response)
			}
			for j, ok := s.start(free(), always); ok; j, ok = s.start(free(), always) {
				groups = append(groups, j.claim.Group)
				j.Settle(End{Awaited: true})
			}
		}
		return groups, read
	}

	early := put("a", 2*hour)
	put("a", 0)
	put("b", 0)
	groups, read := own()
	require.Equal(t, []string{"b"}, groups)
	require.Greater(t, read, delayed)

	put("c", 2*hour) // while the shard has no owner
	put("c", 0)
	put("b", 0)
	put("b", 2*hour)
	groups, read = own()
	require.Equal(t, []string{"b"}, groups)
	require.Less(t, read, delayed/4)

	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(early)}})
	groups, _ = own()
	require.Equal(t, []string{"a"}, groups)
	require.NotContains(t, known.index(0).groupOf, early)
}
