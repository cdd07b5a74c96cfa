package lint

import (
	"fmt"
	"regexp"
	"testing"
)

// clientPoints is how many points docs/internals/clients.md promises.
const clientPoints = 28

// TestClientPoints requires a test for every point of docs/internals/clients.md.
func TestClientPoints(t *testing.T) {
	page := manual(t)["docs/internals/clients.md"]
	for i := range clientPoints {
		if !regexp.MustCompile(fmt.Sprintf("(?m)^\\| C%d \\|.*`Test", i+1)).MatchString(page) {
			t.Errorf("docs/internals/clients.md names no test for C%d", i+1)
		}
	}
}
