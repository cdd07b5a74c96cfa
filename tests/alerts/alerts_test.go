//go:build promtool

package alerts

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func constant(value float64) curve { return line(value, 0) }

func line(first, perSecond float64) curve {
	return func(at float64) float64 { return first + perSecond*at }
}

var missing = constant(math.NaN())

// except follows other from one time until another.
func (c curve) except(from, until float64, other curve) curve {
	return func(at float64) float64 {
		if from <= at && at < until {
			return other(at)
		}
		return c(at)
	}
}

func (c curve) then(from float64, other curve) curve { return c.except(from, math.Inf(1), other) }

func (c curve) stopsAt(at float64) curve { return c.then(at, constant(c(at))) }

// A scenario says how three targets differ from healthy ones.
type scenario struct {
	name   string
	all, c target // series that are replaced on all instances, and then on c
	// Each of these label matchers selects one alert that fires at the end. No other alert may ever fire.
	firing []string
}

func (s scenario) targets(healthy target) [3]target {
	all := maps.Clone(healthy)
	maps.Copy(all, s.all)
	c := maps.Clone(all)
	maps.Copy(c, s.c)
	return [3]target{all, all, c}
}

func run(t *testing.T, rules string, healthy target, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			var queries []query
			unexpected := `max_over_time(ALERTS{alertstate="firing"}[1h])`
			for _, matchers := range s.firing {
				alert := fmt.Sprintf(`ALERTS{alertstate="firing",%s}`, matchers)
				queries = append(queries, one(alert))
				unexpected += " unless " + alert
			}
			evaluate(t, rules, s.targets(healthy), append(queries, none(unexpected)))
		})
	}
}

const (
	committed  = "etcd_server_proposals_committed_total"
	applied    = "etcd_server_proposals_applied_total"
	hasLeader  = "etcd_server_has_leader"
	isLearner  = "etcd_server_is_learner"
	learnerD   = `latchkey_member_is_learner{member="d"}`
	prefixUsed = `latchkey_prefix_quota_used_bytes{prefix="shop/"}`
	prefixMax  = `latchkey_prefix_quota_limit_bytes{prefix="shop/"}`

	entriesPerSecond = 50_000
)

// index is the raft index of a busy member that is so many seconds behind.
func index(behind float64) curve { return line(1e8-behind*entriesPerSecond, entriesPerSecond) }

var healthyMember = target{
	"up":       constant(1),
	hasLeader:  constant(1),
	isLearner:  constant(0),
	learnerD:   constant(0),
	committed:  index(0),
	applied:    index(0.01),
	prefixUsed: line(5000, 1),
	prefixMax:  constant(10_000),

	`etcd_server_leader_changes_seen_total`:                        constant(1).then(10*minute, constant(3)),
	`etcd_server_proposals_failed_total`:                           line(0, 0.05),
	`etcd_disk_wal_fsync_duration_seconds_bucket{le="0.064"}`:      line(0, 999),
	`etcd_disk_wal_fsync_duration_seconds_bucket{le="1.024"}`:      line(0, 1000),
	`etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}`:       line(0, 1000),
	`etcd_disk_backend_commit_duration_seconds_bucket{le="4.096"}`: line(0, 1),
	`etcd_disk_backend_commit_duration_seconds_bucket{le="8.192"}`: line(0, 1),
	`etcd_disk_backend_commit_duration_seconds_bucket{le="+Inf"}`:  line(0, 1),
	`etcd_server_quota_backend_bytes`:                              constant(2e9),
	`latchkey_live_bytes`:                                          line(1e8, 10_000),
	`latchkey_backup_failures_total`:                               constant(0).then(10*minute, constant(1)),
}

var cutOff = target{committed: index(0).stopsAt(30 * minute), applied: index(0).stopsAt(30 * minute)}

func TestDiskAlert(t *testing.T) {
	const free, checkpoint = "latchkey_disk_free_bytes", "etcd_mvcc_db_total_size_in_bytes"
	healthy := target{"up": constant(1), free: line(8e9, -10_000), checkpoint: constant(1e9)}
	noRoom := `symptom="no_room_for_snapshot",severity="warning",instance="c"`
	run(t, "alerts.yaml", healthy, []scenario{
		{name: "slow growth"},
		{name: "one large file", all: target{free: healthy[free].then(15*minute, line(3e9, -10_000))}},
		{name: "fast growth", c: target{free: line(8e9, -1e6)}, firing: []string{`symptom="full_in_four_hours",instance="c"`}},
		{name: "no room for a snapshot", c: target{free: constant(1.2e9)}, firing: []string{noRoom}},
		{name: "new member", c: target{free: constant(9e8), checkpoint: constant(1e5)}, firing: []string{noRoom}},
		{name: "nearly full", c: target{free: constant(2e8)}, firing: []string{noRoom, `symptom="nearly_full",severity="critical"`}},
	})
}

func TestMemberAlerts(t *testing.T) {
	behind := []string{`symptom="entries_behind",instance="c"`}
	restored := index(0).then(10*minute, line(0, entriesPerSecond))
	restarted := index(0).except(10*minute, 11*minute, missing).except(11*minute, 13*minute, index(100))
	run(t, "alerts.yaml", healthyMember, []scenario{
		{name: "busy"},
		{name: "restored", all: target{committed: restored, applied: restored}},
		{name: "restarted", c: target{
			"up": constant(1).except(10*minute, 11*minute, constant(0)), committed: restarted, applied: restarted,
		}},
		{name: "receives nothing", c: cutOff, firing: behind},
		{name: "receives late", c: target{committed: index(75), applied: index(75)}, firing: behind},
		{name: "applies late", c: target{applied: index(0.3)}, firing: behind},
		{
			name: "high rates",
			c: target{
				`etcd_server_leader_changes_seen_total`:                        line(0, 0.01),
				`etcd_server_proposals_failed_total`:                           line(0, 0.2),
				`etcd_disk_wal_fsync_duration_seconds_bucket{le="0.064"}`:      line(0, 900),
				`etcd_disk_backend_commit_duration_seconds_bucket{le="4.096"}`: line(0, 0.5),
				`latchkey_live_bytes`:                                          line(1e8, 40_000),
				`latchkey_backup_failures_total`:                               line(0, 1.0/minute),
			},
			firing: []string{
				`symptom="leader_changes"`, `symptom="failed_writes_per_second"`, `symptom="wal_sync_seconds"`,
				`symptom="checkpoint_seconds"`, `symptom="forecast"`, `symptom="errors"`,
			},
		},
		{
			name: "down",
			c: target{
				"up":      constant(1).then(10*minute, constant(0)),
				committed: index(0).then(10*minute, missing),
				applied:   index(0).then(10*minute, missing),
			},
			firing: []string{`symptom="no_response"`, `symptom="majority_at_risk"`},
		},
		{
			name:   "no targets",
			all:    target{"up": constant(1).then(30*minute, missing)},
			firing: []string{`alertname="LatchkeyMembersNotScraped"`},
		},
	})
}

func TestLearnerAlert(t *testing.T) {
	const alert = `alertname="LatchkeyLearnerNotPromoted"`
	run(t, "alerts.yaml", healthyMember, []scenario{
		{name: "promoted", all: target{learnerD: constant(1).then(8*minute, constant(0))}},
		{name: "never started", all: target{learnerD: missing.then(25*minute, constant(1))}, firing: []string{alert}},
		{
			name:   "runs beside two voters",
			all:    target{`latchkey_member_is_learner{member="c"}`: constant(1)},
			c:      target{isLearner: constant(1)},
			firing: []string{alert, `symptom="majority_at_risk"`},
		},
		{
			name:   "an isolated member missed the promotion",
			c:      target{learnerD: constant(1), hasLeader: constant(0)},
			firing: []string{`alertname="LatchkeyNoLeader"`},
		},
	})
}

func TestPrefixAlert(t *testing.T) {
	run(t, "alerts.yaml", healthyMember, []scenario{
		{name: "fills up", all: target{prefixUsed: line(6200, 1)}, firing: []string{`alertname="LatchkeyPrefixNearQuota"`}},
		{name: "raised in time", all: target{prefixUsed: line(6200, 1), prefixMax: constant(10_000).then(31*minute, constant(20_000))}},
		{
			name:   "an isolated member has the old limit",
			c:      target{prefixMax: constant(5000), hasLeader: constant(0)},
			firing: []string{`alertname="LatchkeyNoLeader"`},
		},
	})
}

func TestRecipeAlerts(t *testing.T) {
	const (
		ready               = `latchkey_queue_jobs{queue="q",state="ready"}`
		failed              = `latchkey_queue_failed_attempts_total{queue="q"}`
		expired             = `latchkey_queue_expired_jobs_total{queue="q"}`
		lag                 = `latchkey_topic_group_lag_messages{topic="t",group="g"}`
		groupTrimmed        = `latchkey_topic_group_trimmed_messages_total{topic="t",group="g"}`
		subscriptionTrimmed = `latchkey_topic_subscription_trimmed_messages_total{topic="t",subscription="s"}`
	)
	burst := line(0, 0.3).except(10*minute, 20*minute, line(2000, 5))
	healthy := target{
		"latchkey_sample_success": constant(1),
		ready:                     burst,
		lag:                       burst,
		failed:                    constant(0).then(10*minute, constant(1)),
		expired:                   constant(3),
		groupTrimmed:              constant(3),
		subscriptionTrimmed:       constant(3),
	}
	rises := line(0, 1)
	run(t, "recipes.yaml", healthy, []scenario{
		{name: "a burst and one failure"},
		{
			name: "high rates",
			c:    target{ready: rises, lag: rises, failed: rises, expired: rises, groupTrimmed: rises, subscriptionTrimmed: rises},
			firing: []string{
				`symptom="growth",queue="q"`, `symptom="growth",group="g"`, `alertname="LatchkeyHandlersFail"`,
				`alertname="LatchkeyWorkDropped",queue="q"`, `alertname="LatchkeyWorkDropped",group="g"`,
				`alertname="LatchkeyWorkDropped",subscription="s"`,
			},
		},
	})
}

func TestClientAlerts(t *testing.T) {
	const (
		losses    = `latchkey_client_losses_total{recipe="lock",cause="broken"}`
		suspect   = `latchkey_client_suspect_sessions`
		leading   = `latchkey_client_held{recipe="election",name="e"}`
		waiting   = `latchkey_client_waiting{recipe="election",name="e"}`
		succeeded = `latchkey_client_processed_total{name="q",outcome="ok"}`
		retried   = `latchkey_client_processed_total{name="q",outcome="retry"}`
		refused   = `latchkey_client_sent_total{name="q",outcome="no_space"}`
	)
	healthy := target{
		losses:    constant(2),
		suspect:   constant(0).except(20*minute, 20*minute+15, constant(1)),
		leading:   constant(1),
		waiting:   constant(1),
		succeeded: line(0, 920),
		retried:   line(0, 80),
		refused:   constant(0).then(10*minute, constant(1)),
	}
	const handover = 10*minute + 50
	run(t, "clients.yaml", healthy, []scenario{
		{name: "busy"},
		{
			name: "another process leads",
			all:  target{leading: constant(1).then(handover, constant(0))},
			c:    target{leading: constant(0).then(handover, constant(1))},
		},
		{
			name:   "no process leads",
			all:    target{leading: constant(1).then(handover, constant(0))},
			firing: []string{`alertname="LatchkeyElectionHasNoLeader"`},
		},
		{
			name: "high rates",
			c:    target{losses: line(0, 1), suspect: constant(1), retried: line(0, 200), refused: line(0, 1), dropped: line(1, 1)},
			firing: []string{
				`alertname="LatchkeyHoldLost",cause="broken"`, `alertname="LatchkeyHoldLost",instance="c"`,
				`alertname="LatchkeyHandlersFail"`, `alertname="LatchkeySendsFail"`, `alertname="LatchkeyWorkDropped"`,
			},
		},
		{name: "first drop", c: target{dropped: missing.then(35*minute, constant(1))}, firing: []string{`alertname="LatchkeyWorkDropped"`}},
	})
}

func TestRateAndOutboxAlerts(t *testing.T) {
	const (
		age     = `latchkey_client_outbox_oldest_age_seconds{name="queue/q"}`
		refused = `latchkey_client_outbox_refused_rows{name="queue/q"}`
		failed  = `latchkey_client_retried_errors_total{recipe="outbox",name="queue/q",cause="error"}`
		expired = `latchkey_client_dropped_total{recipe="outbox",name="queue/q",reason="expired"}`
	)
	healthy := target{
		age:     constant(2),
		refused: constant(0),
		failed:  constant(0),
		expired: constant(0),

		`latchkey_client_dropped_total{recipe="outbox",name="queue/q",reason="duplicate"}`:  line(1, 1),
		`latchkey_client_retried_errors_total{recipe="outbox",name="queue/q",cause="busy"}`: line(0, 1),
		`latchkey_client_sent_total{recipe="queue",name="q",outcome="staged"}`:              line(0, 10),
		`latchkey_client_processed_total{recipe="queue",name="q",outcome="ok"}`:             line(0, 10),
		`latchkey_client_processed_total{recipe="queue",name="q",outcome="returned"}`:       line(0, 100),
		`latchkey_client_wait_seconds_count{recipe="rate",name="crm",outcome="busy"}`:       line(0, 100),
		`latchkey_client_waiting{recipe="rate",name="crm"}`:                                 constant(50),
	}
	const outage = 20 * minute
	rises := constant(0).then(outage, line(-outage, 1))
	run(t, "clients.yaml", healthy, []scenario{
		{name: "refusals, snoozes, duplicates and a full queue"},
		{name: "short outage", all: target{failed: rises.stopsAt(outage + 2*minute), age: rises.then(outage+3*minute, constant(0))}},
		{name: "a retried row is old", all: target{age: constant(0).except(outage, outage+10, constant(86_400))}},
		{name: "no relay", all: target{age: rises, failed: missing}, firing: []string{`alertname="LatchkeyOutboxRowsWait"`}},
		{
			name:   "database unreachable",
			c:      target{failed: rises, age: missing, refused: missing},
			firing: []string{`alertname="LatchkeyOutboxRelayFails",instance="c"`},
		},
		{name: "refused row", all: target{refused: constant(1)}, firing: []string{`alertname="LatchkeyOutboxRowsRefused"`}},
		{name: "expired rows", c: target{expired: rises}, firing: []string{`alertname="LatchkeyWorkDropped",reason="expired"`}},
	})
}

const dropped = `latchkey_client_dropped_total{name="q",reason="expired"}`

func TestFailedScrapeDoesNotRepeatADrop(t *testing.T) {
	program := target{dropped: constant(3).except(20*minute, 21*minute, missing)}
	evaluate(t, "clients.yaml", [3]target{program}, []query{none(`max_over_time(ALERTS[20m])`)})
}

// panelMaximum returns a query for the highest value that a panel of the members' dashboard shows for each instance.
func panelMaximum(t *testing.T, title string) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/grafana/latchkey.json")
	require.NoError(t, err)
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	require.NoError(t, json.Unmarshal(text, &dashboard))
	var lines []string
	for _, panel := range dashboard.Panels {
		if panel.Title != title {
			continue
		}
		for i, q := range panel.Targets {
			expr := strings.ReplaceAll(q.Expr, "$job", "latchkey")
			lines = append(lines, fmt.Sprintf(`label_replace(%s, "line", "%d", "", "")`, expr, i))
		}
	}
	require.NotEmpty(t, lines, title)
	return "max without (line) (" + strings.Join(lines, " or ") + ")"
}

func TestDashboardShowsOnlyRealLag(t *testing.T) {
	lagging := panelMaximum(t, "Entries behind") + " > 1000"
	evaluate(t, "alerts.yaml", scenario{}.targets(healthyMember), []query{none(lagging)})
	for _, slow := range []target{cutOff, {applied: index(0.3)}} {
		evaluate(t, "alerts.yaml", scenario{c: slow}.targets(healthyMember), []query{one(lagging)})
	}
}

func TestDashboardShowsEachPrefixOnce(t *testing.T) {
	share := panelMaximum(t, "Quotas of prefixes in use")
	evaluate(t, "alerts.yaml", scenario{}.targets(healthyMember), []query{one(share), one(share + " == 0.74")})
}
