//go:build integration

package careless

import (
	"encoding/json"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/exported"
)

var (
	// A way to consume takes a handler, or returns what a handler gets.
	handlerParam   = regexp.MustCompile(`^(func\((ctx )?context\.Context|(Raw)?Handler\b)`)
	deliveryResult = regexp.MustCompile(`\*(Msg|Batch|Delivery|Job)\[`)

	// others have such a signature, or are routes of the agent, and deliver no job or message.
	others = []string{
		"/v1/enqueue/", "/v1/publish/", "/v1/complete/", "/v1/fail/", "/v1/release/", "/v1/lock/", "/v1/campaign/", "/v1/leader/",
		"/v1/get/", "/v1/wait/", "/v1/watch/", "/v1/progress/", "/v1/cancel/", "/v1/limit/", "/v1/pause/", "/v1/resume/", "/v1/tenants/",
		"/v1/enqueue-many/", "/v1/cron/", "/v1/forget-cron/", "/v1/next-tick/", "/v1/items/", "/v1/last-progress/", "/v1/snooze/",
		"/v1/batch/", "/v1/batch-add/", "/v1/seal/", "/v1/batch-status/", "/v1/rate/", "/v1/gate/", "/v1/enter/", "/v1/leave/",
	}
)

// TestTableIsComplete fails when a way to consume has no column.
//
// Guarantee of recipes/queue: Faulty handlers.
// Guarantee of recipes/pubsub: Faulty handlers.
func TestTableIsComplete(t *testing.T) {
	var found []string
	for _, recipe := range []string{"queue", "pubsub"} {
		for name, f := range exported.Funcs(t, "../../../../recipes/"+recipe) {
			delivers := slices.ContainsFunc(f.Params, handlerParam.MatchString) || slices.ContainsFunc(f.Results, deliveryResult.MatchString)
			if delivers && slices.Contains(f.Params, "context.Context") {
				found = append(found, recipe+"."+name)
			}
		}
	}
	found = append(found, pushCommands(commands(&cmdutil.App{}))...)
	listed := slices.Clone(others)
	for _, w := range ways {
		listed = append(listed, w.covers...)
	}
	require.ElementsMatch(t, append(found, agentRoutes(t)...), listed)
}

// functionParam is a function that runs while something is held.
var functionParam = regexp.MustCompile(`^(func\(ctx context\.Context, |Action$)`)

// TestHoldsAreComplete fails when a call that runs a function under a hold has no column.
//
// Guarantee of client: Shutdown.
func TestHoldsAreComplete(t *testing.T) {
	var found, listed []string
	for _, recipe := range []string{"lock", "election", "membership", "barrier"} {
		for name, f := range exported.Funcs(t, "../../../../recipes/"+recipe) {
			if slices.ContainsFunc(f.Params, functionParam.MatchString) {
				found = append(found, recipe+"."+name)
			}
		}
	}
	for _, h := range holds {
		listed = append(listed, h.covers...)
	}
	require.ElementsMatch(t, found, listed)
}

// handleResult is a handle that excludes other processes.
var handleResult = regexp.MustCompile(`\*(\w*Held\w*|Permit|Leadership|Inside|Party|Delivery)\b`)

// TestHandlesAreComplete fails when a call that returns a handle has no column.
//
// Guarantee of docs/guarantees.md: Stop time.
func TestHandlesAreComplete(t *testing.T) {
	var found, listed []string
	for _, recipe := range []string{"lock", "election", "barrier", "queue"} {
		for name, f := range exported.Funcs(t, "../../../../recipes/"+recipe) {
			if slices.ContainsFunc(f.Results, handleResult.MatchString) {
				found = append(found, recipe+"."+name)
			}
		}
	}
	for _, h := range handles {
		listed = append(listed, h.covers...)
	}
	require.ElementsMatch(t, found, listed)
}

// batchParam is a user's code that a batch runs.
var batchParam = regexp.MustCompile(`^(func\(|FollowUp\[|queue\.Handler\[)`)

// TestBatchRowsAreComplete fails when a call that runs such code has no rows.
func TestBatchRowsAreComplete(t *testing.T) {
	var found []string
	for name, f := range exported.Funcs(t, "../../../../recipes/batch") {
		if slices.ContainsFunc(f.Params, batchParam.MatchString) {
			found = append(found, name)
		}
	}
	require.ElementsMatch(t, found, slices.Collect(maps.Keys(batchRows)))
}

// agentRoutes returns the agent's paths that end with a name, without that.
func agentRoutes(t *testing.T) (routes []string) {
	text, err := os.ReadFile("../../../../agent/openapi.json")
	require.NoError(t, err)
	var spec struct{ Paths map[string]json.RawMessage }
	require.NoError(t, json.Unmarshal(text, &spec))
	for path := range spec.Paths {
		if route, _, named := strings.Cut(path, "{"); named {
			routes = append(routes, route)
		}
	}
	return routes
}
