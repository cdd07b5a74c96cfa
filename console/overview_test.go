package console

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestFindings(t *testing.T) {
	now := time.Now()
	trend := func(from, to int64) sampler.History {
		return sampler.History{{At: now.Add(-time.Minute), Value: from}, {At: now, Value: to}}
	}
	worker := make([]queue.Worker, 1)
	lag := func(owner string) pubsub.Lag {
		return pubsub.Lag{Messages: 500, Partitions: []pubsub.PartitionLag{{Owner: owner}}}
	}
	o := overviewPage{Cluster: sampler.Cluster{
		Members: []sampler.Member{
			{Member: client.Member{ID: 1, Name: "down"}, Err: client.ErrUnavailable},
			{Member: client.Member{ID: 2, Name: "not asked"}, Err: sampler.ErrNotAsked},
			{Member: client.Member{ID: 3, Name: "slow"}, Lag: 5000},
		},
		Alarms: []client.Alarm{{Member: 3, Type: client.AlarmNoSpace}}, Usage: client.Usage{Used: 85, Quota: 100},
	}}
	o.addMembers()
	o.addQueue(sampler.Queue{Name: "idle"})
	o.addQueue(sampler.Queue{Name: "draining", Stats: queue.Stats{Ready: 500, Workers: worker}, Depth: trend(900, 500)})
	o.addQueue(sampler.Queue{Name: "growing", Stats: queue.Stats{Ready: 500, Workers: worker}, Depth: trend(200, 500)})
	o.addQueue(sampler.Queue{Name: "varying", Estimated: true, Stats: queue.Stats{Ready: 50_000, Workers: worker}, Depth: trend(49_900, 50_000)})
	o.addQueue(sampler.Queue{Name: "packed", Estimated: true, Stats: queue.Stats{Ready: 50_000, Workers: worker}, Depth: trend(40_000, 50_000)})
	o.addQueue(sampler.Queue{Name: "alone", Stats: queue.Stats{Ready: 1, Dead: 2}})
	o.addGroup("t", sampler.Group{Name: "recovering", Lag: lag("m"), History: trend(900, 500)})
	o.addGroup("t", sampler.Group{Name: "slow", Lag: lag("m"), History: trend(380, 500)})
	o.addGroup("t", sampler.Group{Name: "alone", Lag: lag("")})
	var got []string
	for _, f := range o.Findings {
		got = append(got, f.Subject+" "+f.Text)
	}
	require.Equal(t, []string{
		"Member down does not respond",
		"Member slow is 5,000 log entries behind",
		"Alarm NOSPACE is raised on member 3",
		"Storage is 85% full: delete keys or raise the quota",
		"Queue growing has a backlog of 500 jobs that grows by 300 a minute",
		"Queue packed has a backlog of about 50,000 jobs that grows by 10000 a minute",
		"Queue alone has 1 job waiting and no worker",
		"Queue alone has 2 dead letters",
		"Group slow of t is 500 messages behind and falls back by 120 a minute",
		"Group alone of t is 500 messages behind and has no member",
	}, got)
}
