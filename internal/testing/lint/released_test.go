package lint

import "testing"

// releasedLinks lists the pages that released programs and deploy files name, each with the anchors that their readers need.
// Those programs stay in use, so entries are only added.
var releasedLinks = map[string][]string{
	// The console's cluster page, since 0.3.0.
	"docs/operations.md": {"the-majority-is-lost", "restore-a-snapshot", "revisions-after-a-recovery"},
	// The Compose file and the Kubernetes manifest, since 0.4.0.
	"docs/containers.md": {
		"replace-a-member-with-compose", "grow-with-compose", "shrink-with-compose", "restore-with-compose",
		"replace-a-member-on-kubernetes", "grow-on-kubernetes", "shrink-on-kubernetes", "restore-on-kubernetes",
		// Since 0.5.0.
		"use-tls-on-kubernetes", "change-settings-or-upgrade-on-kubernetes",
		// The chart, since 0.7.0.
		"kubernetes", "start-on-kubernetes", "change-the-volumes-on-kubernetes",
	},
	// The console's findings and the alert rules, since 0.4.0.
	"docs/runbook.md": {
		"backlog",
		"backup-late",
		"certificate-expires",
		"corruption",
		"cron-missed",
		"dead-letters",
		"election-leaderless",
		"file-descriptors",
		"handlers-fail",
		"handlers-hang",
		"hold-lost",
		"lock-held-long",
		"member-down",
		"no-leader",
		"no-worker",
		"not-seen",
		"sends-fail",
		"service-empty",
		"slow-member",
		"store-full",
		"work-dropped",
		"work-stalled",
		// Since 0.5.0.
		"learner-not-promoted",
		"partition-blocked",
		"prefix-full",
		// Since 0.6.0.
		"disk-full",
		// Since 0.7.0.
		"batch-not-sealed",
		"batch-not-swept",
		"follow-up-dead",
		"outbox-relay-fails",
		"outbox-rows-refused",
		"outbox-rows-wait",
	},
	// The packages' documentation, since 0.5.0.
	"docs/recipes/README.md": {"core-and-extras"},
	// The documentation of packages and commands in 0.6.0.
	"docs/agent.md":             nil,
	"docs/capacity.md":          nil,
	"docs/client.md":            nil,
	"docs/commands.md":          {"what-is-not-promised"},
	"docs/console.md":           nil,
	"docs/deploy.md":            nil,
	"docs/embedding.md":         nil,
	"docs/etcd.md":              {"proxies"},
	"docs/guarantees.md":        nil,
	"docs/observability.md":     {"measure-the-cluster"},
	"docs/recipes/counter.md":   nil,
	"docs/recipes/discovery.md": {"when-all-instances-are-lost", "call-a-service-with-grpc"},
	"docs/recipes/pubsub.md":    nil,
	"docs/recipes/queue.md":     nil,
	"docs/testing.md":           nil,
	"docs/upgrade.md":           nil,
	// The documentation of packages and commands in 0.7.0.
	"CHANGELOG.md": {"after-a-recovery-with-030"},
	"docs/cli.md":  nil,
	"docs/extras.md": {
		"caches", "counters-and-sequences", "keep-a-configuration-file-up-to-date", "more-kinds-of-lock", "partitioning",
		"push-jobs-to-a-web-handler",
	},
	"docs/internals/keys.md":    {"recipes-among-typed-values"},
	"docs/internals/pipe.md":    nil,
	"docs/recipes/barrier.md":   nil,
	"docs/recipes/batch.md":     nil,
	"docs/recipes/election.md":  nil,
	"docs/recipes/lock.md":      {"fence-a-stale-holder", "run-code-under-a-lock"},
	"docs/recipes/outbox.md":    nil,
	"docs/recipes/rate.md":      nil,
	"docs/recipes/rwlock.md":    nil,
	"docs/recipes/semaphore.md": nil,
	"docs/reference.md":         {"server"},
	"docs/security.md":          {"roles-for-one-name"},
	"docs/signals.md":           nil,
	"docs/tutorial-go.md":       nil,
	// The documentation of packages in 0.8.0.
	"docs/concepts.md":             nil,
	"docs/internals/benchmarks.md": nil,
	"docs/internals/decisions.md":  nil,
	"docs/internals/proofs.md":     nil,
	"docs/performance.md":          nil,
	"docs/porting.md":              nil,
	"docs/server.md":               {"admission-control", "changes-of-members", "corrupt-data", "tokens"},
}

func TestReleasedLinksResolve(t *testing.T) {
	pages := manual(t)
	for name, anchors := range releasedLinks {
		if _, exists := pages[name]; !exists {
			t.Errorf("a release refers to %s, which does not exist", name)
		}
		for _, anchor := range anchors {
			if !hasAnchor(pages[name], anchor) {
				t.Errorf("a release refers to %s#%s, which does not exist", name, anchor)
			}
		}
	}
}
