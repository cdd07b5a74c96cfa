//go:build integration

package sampler

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

func TestElectionWhoseLastCandidateHasCrashedIsReportedForAnHour(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		const long = 5 * time.Minute
		crashing := []candidate{r.elect("default", 0), r.elect("long", long), r.elect("returns", 0), r.elect("has another", 0)}
		other, stopOther := context.WithCancel(r.ctx)
		defer stopOther()
		r.runFor(other, r.client, "has another")
		r.member.Elapse(2 * time.Minute)
		for _, c := range crashing {
			c.crash()
		}
		r.member.Elapse(long + time.Minute)
		require.Equal(t, []string{"election default lost", "election long lost", "election returns lost"}, r.vacancies())
		for _, c := range crashing {
			require.NoError(t, c.client.Close()) // an hour of attempts to reconnect is slow
		}

		back := r.elect("returns", 0)
		r.member.Elapse(time.Second)
		require.Equal(t, []string{"election default lost", "election long lost"}, r.vacancies())
		require.NoError(t, back.client.Close())
		stopOther()
		r.member.Elapse(lostSpan - 10*time.Minute)
		require.Equal(t, []string{"election default lost", "election long lost"}, r.vacancies())
		r.member.Elapse(11 * time.Minute)
		require.Empty(t, r.vacancies())
	})
}

// The second candidate leads until its own lease expires, which a scan may see or not.
func TestCandidatesThatCrashTogetherAreReported(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var cuts []func(time.Duration)
		var want []string
		for i, ttl := range []time.Duration{11 * time.Second, 20 * time.Second, 2 * time.Minute} {
			name := fmt.Sprint("e", i)
			second, cut := r.member.ClientWith(client.Config{SessionTTL: ttl})
			cuts = append(cuts, r.elect(name, 0).cut, cut)
			r.runFor(r.ctx, second, name)
			want = append(want, "election "+name+" lost")
		}
		r.member.Elapse(time.Minute)
		for _, cut := range cuts {
			cut(time.Hour)
		}
		r.member.Elapse(4 * time.Minute)
		require.Equal(t, want, r.vacancies())
	})
}
