//go:build helm

package chart

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

type ruleFile struct {
	Groups []struct {
		Rules []struct {
			Alert, Expr, For    string
			Labels, Annotations map[string]string
		}
	}
}

func TestEachTargetIsScrapedOnce(t *testing.T) {
	all := render(t, "latchkey", allFeatures)
	for monitor, service := range map[string]string{
		"ServiceMonitor/latchkey":         "Service/latchkey-peers",
		"ServiceMonitor/latchkey-console": "Service/latchkey-console",
	} {
		selector := decode[labels](t, all.at(t, monitor+".spec.selector.matchLabels"))
		var scraped []string
		for _, endpoint := range decode[[]struct{ Port string }](t, all.at(t, monitor+".spec.endpoints")) {
			for key := range all {
				if all.labelsOf(t, key).match(selector) && all.at(t, key+".spec.ports."+endpoint.Port) != "null" {
					scraped = append(scraped, key)
				}
			}
		}
		require.Equal(t, []string{service}, scraped)
	}
	all.expect(t, fields{"Service/latchkey-peers.spec.publishNotReadyAddresses": "true"})
}

// A chart can read only its own files, and Helm warns about each symbolic link.
func TestRulesAreCopies(t *testing.T) {
	for _, name := range []string{"alerts.yaml", "recipes.yaml"} {
		original := read(t, "deploy/prometheus/"+name)
		path := "deploy/helm/rules/" + name
		if *rewrite {
			require.NoError(t, os.WriteFile(checkout+path, []byte(original), 0o600))
		}
		require.Equal(t, original, read(t, path), "change deploy/prometheus/%s, and run this test with -rewrite", name)
	}
}

// The rules are those of deploy/prometheus, but for the jobs that the ServiceMonitors yield.
func TestRulesSelectTheReleasesJobs(t *testing.T) {
	all := render(t, "latchkey", allFeatures)
	const relabeling = ".spec.endpoints.0.relabelings.0"
	all.expect(t, fields{
		"ServiceMonitor/latchkey" + relabeling:         "{action: replace, targetLabel: job, replacement: shop/latchkey}",
		"ServiceMonitor/latchkey-console" + relabeling: "{action: replace, targetLabel: job, replacement: shop/latchkey-console}",
	})
	groups := decode[ruleFile](t, all.at(t, "PrometheusRule/latchkey.spec")).Groups
	require.Len(t, groups, 2)

	const membersJob, consoleJob = `job="shop/latchkey"`, `job="shop/latchkey-console"`
	for i, rule := range groups[0].Rules {
		matchers := regexp.MustCompile(`\bjob *[=!]`).FindAllString(rule.Expr, -1)
		require.NotEmpty(t, matchers, rule.Expr)
		require.Len(t, matchers, strings.Count(rule.Expr, membersJob), rule.Expr)
		groups[0].Rules[i].Expr = strings.ReplaceAll(rule.Expr, membersJob, `job="latchkey"`)
	}
	require.Equal(t, decode[ruleFile](t, read(t, "deploy/prometheus/alerts.yaml")).Groups, groups[:1])

	for i, rule := range groups[1].Rules {
		require.Equal(t, strings.Count(rule.Expr, "latchkey_"), strings.Count(rule.Expr, consoleJob), rule.Expr)
		require.NotContains(t, rule.Expr, "}{")
		groups[1].Rules[i].Expr = strings.NewReplacer("{"+consoleJob+"}", "", consoleJob+", ", "").Replace(rule.Expr)
	}
	require.Equal(t, decode[ruleFile](t, read(t, "deploy/prometheus/recipes.yaml")).Groups, groups[1:])
}
