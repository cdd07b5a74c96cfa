package server_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const benchQuotas = 1000

func teamPrefix(i int) string { return fmt.Sprintf("teams/%04d/", i) }

// BenchmarkPutsUnderQuotas alternates between a member with 1,000 quotas and one with none, and reports the median ratio of
// their rates.
func BenchmarkPutsUnderQuotas(b *testing.B) {
	for _, callers := range []int{1, 64, 512} {
		b.Run(fmt.Sprint(callers, "callers"), func(b *testing.B) {
			plain := servertest.One(b).Client()
			limited := servertest.One(b).Client()
			for i := range benchQuotas {
				require.NoError(b, limited.SetQuota(b.Context(), teamPrefix(i), 1<<20))
			}
			var ratios []float64
			for b.Loop() {
				without := timePuts(b, plain, callers)
				with := timePuts(b, limited, callers)
				ratios = append(ratios, without.Seconds()/with.Seconds())
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[len(ratios)/2], "ratio")
		})
	}
}

// timePuts writes below all prefixes. The sizes vary, so that the usage changes.
func timePuts(b *testing.B, c *client.Client, callers int) time.Duration {
	value := make([]byte, 512)
	began := time.Now()
	var running sync.WaitGroup
	for range callers {
		running.Go(func() {
			for range 50 {
				key := fmt.Sprint(teamPrefix(rand.IntN(benchQuotas)), rand.IntN(8))
				_, err := c.Put(b.Context(), key, value[:rand.IntN(len(value))])
				assert.NoError(b, err)
			}
		})
	}
	running.Wait()
	return time.Since(began)
}
