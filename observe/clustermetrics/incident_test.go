package clustermetrics

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestFailuresAndLossesHaveSeries(t *testing.T) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		out := gauges{ch: ch}
		out.queues([]sampler.Queue{{Name: "q", Stats: queue.Stats{Abandoned: 1, Expired: 2, Failures: queue.Failures{Total: 3}}}})
		out.topics([]sampler.Topic{{
			Groups:   []sampler.Group{{Name: "g", Lag: pubsub.Lag{Failing: 4, Trimmed: 5, Members: []pubsub.Member{{Abandoned: 2}, {Abandoned: 4}}}}},
			Durables: []sampler.Group{{Name: "d", Lag: pubsub.Lag{Messages: 7, Trimmed: 8}}},
		}})
	}))
	gathered, err := registry.Gather()
	require.NoError(t, err)
	values := make(map[string]float64)
	for _, f := range gathered {
		name, m := strings.TrimPrefix(f.GetName(), "latchkey_"), f.GetMetric()[0]
		if values[name] = m.GetGauge().GetValue(); strings.HasSuffix(name, "_total") {
			values[name] = m.GetCounter().GetValue()
		}
	}
	require.Subset(t, values, map[string]float64{
		"queue_abandoned_handlers": 1, "queue_expired_jobs_total": 2, "queue_failed_attempts_total": 3,
		"topic_group_failing_messages": 4, "topic_group_trimmed_messages_total": 5, "topic_group_abandoned_handlers": 6,
		"topic_subscription_lag_messages": 7, "topic_subscription_trimmed_messages_total": 8,
	})
}

func TestLongestBlockedGroupAndKeyAreNamed(t *testing.T) {
	long := strings.Repeat("é", textRunesMax)
	groups := []queue.BlockedGroup{{Group: "customer-3", Job: "j1", Error: long + "!"}, {Group: "other"}}
	keys := []pubsub.BlockedKey{{Key: "\xff", Offset: pubsub.Offset{Revision: 7}, Error: "no address"}, {Key: "other"}}
	collector := prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		out := gauges{ch: ch}
		out.queues([]sampler.Queue{{Name: "q", Stats: queue.Stats{BlockedGroups: groups, BlockedGroupCount: 30}}})
		out.topics([]sampler.Topic{{Name: "t", Groups: []sampler.Group{{Name: "g", Lag: pubsub.Lag{BlockedKeys: keys, BlockedKeyCount: 40}}}}})
	})
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector)
	scrape := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(scrape, httptest.NewRequest(http.MethodGet, "/", nil))

	require.Equal(t, []string{
		`latchkey_queue_blocked_group_info{error="` + long + `",group="customer-3",id="j1",queue="q"} 1`,
		`latchkey_queue_blocked_groups{queue="q"} 30`,
		`latchkey_topic_group_blocked_key_info{error="no address",group="g",key="\"\\xff\"",offset="7.0",topic="t"} 1`,
		`latchkey_topic_group_blocked_keys{group="g",topic="t"} 40`,
	}, regexp.MustCompile(`(?m)^latchkey_\w+_blocked_(group|key).*`).FindAllString(scrape.Body.String(), -1))
}
