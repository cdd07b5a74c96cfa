package renew

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A response does not name its request. With a second one on the stream, it would count from the wrong time.
func TestOneRenewalIsOutstanding(t *testing.T) {
	const delay = 900 * time.Millisecond
	f := newFixture(t)
	f.now = Instant{f.now.Mono + delay, f.now.Wall + delay}
	p, _ := f.plan(f.now)
	require.Empty(t, p.due)

	f.acknowledge(f.attempt, renewed)
	_, remaining := f.lease.State()
	require.Equal(t, lostAfter-delay, remaining)
}
