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
	"docs/observability.md":     nil,
	"docs/recipes/counter.md":   nil,
	"docs/recipes/discovery.md": {"when-all-instances-are-lost"},
	"docs/recipes/pubsub.md":    nil,
	"docs/recipes/queue.md":     nil,
	"docs/testing.md":           nil,
	"docs/upgrade.md":           nil,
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
