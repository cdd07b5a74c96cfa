package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

func TestClientsRunTheJobsOfABatch(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		recorded := interoptest.RunBatch(s.ctx, p.t, s.Endpoints(), p.name, func() { p.start(a.URL, "discarding").succeed() })
		require.Contains(p.t, recorded, "bad photo")
	})
}
