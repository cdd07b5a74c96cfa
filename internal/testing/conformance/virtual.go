package conformance

import (
	"sync"
	"testing"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// Starter starts a cluster that ends with the test, and returns its endpoints.
type Starter func(*testing.T) []string

// starters maps the placeholders that Virtual has returned to their Starter.
var starters sync.Map

// Virtual returns a placeholder to pass to a suite as its endpoints. Each case then runs in virtual time, on a cluster of
// its own. The suites' exported functions take only endpoints, and must not import the server.
func Virtual(t *testing.T, start Starter) []string {
	placeholder := "virtual:" + t.Name()
	starters.Store(placeholder, start)
	t.Cleanup(func() { starters.Delete(placeholder) })
	return []string{placeholder}
}

// OnCluster calls f with endpoints. If they are from [Virtual], it calls f in a bubble with those of a new cluster. So
// f must not start subtests.
func OnCluster(t *testing.T, endpoints []string, f func(t *testing.T, endpoints []string)) {
	for _, endpoint := range endpoints {
		if start, ok := starters.Load(endpoint); ok {
			bubble.Test(t, func(t *testing.T) { f(t, start.(Starter)(t)) })
			return
		}
	}
	f(t, endpoints)
}
