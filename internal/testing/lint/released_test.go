package lint

import "testing"

// releasedLinks lists the pages that released programs and deploy files name, each with the anchors that their readers need.
// Those programs stay in use, so entries are only added.
var releasedLinks = map[string][]string{
	// The console's cluster page, since 0.3.0.
	"docs/operations.md": {"the-majority-is-lost", "restore-a-snapshot"},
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
}

func TestReleasedLinksResolve(t *testing.T) {
	pages := manual(t)
	for name, anchors := range releasedLinks {
		for _, anchor := range anchors {
			if !hasAnchor(pages[name], anchor) {
				t.Errorf("a release refers to %s#%s, which does not exist", name, anchor)
			}
		}
	}
}
