//go:build integration

package console

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// nextDeploy returns a time at which the job of a cron tick runs.
func nextDeploy() time.Time {
	return time.Now().Truncate(time.Minute).Add(time.Minute + 5*time.Second)
}

// Two replicas run every recipe. One deploy starts the new replicas first, and the next stops the old ones first.
func TestHealthyWorkWithDeploysReportsNothing(t *testing.T) {
	t.Parallel()
	const deployEvery = 20 * time.Minute
	onSite(t, func(s *site) {
		var handled atomic.Int64
		handle := func(context.Context) error {
			s.elapse(7 * time.Second)
			handled.Add(1)
			return nil
		}
		start := func(address string) *program {
			p := s.program()
			p.work(handle)
			p.consume(handle)
			p.cron()
			p.sweep(succeed)
			p.campaign()
			p.register(address)
			p.lockInTurn()
			return p
		}
		producer := s.program()
		producer.enqueue()
		producer.publish()
		require.NoError(s.t, producer.startBatch("may", succeed, queue.Delay(deployEvery*3/2))) // open during both deploys
		replicas := []*program{start("a:80"), start("b:80")}
		for deploy := range int(testrun.Size(2*deployEvery, 2*deployEvery, 24*time.Hour) / deployEvery) {
			s.elapse(time.Until(nextDeploy()))
			before := handled.Load()
			if deploy%2 == 0 {
				for i, old := range replicas {
					replicas[i] = start(fmt.Sprintf("%d.%d:80", i, deploy))
					old.stop()
				}
			} else {
				for _, old := range replicas {
					old.stop()
				}
				replicas = []*program{start("a:80"), start("b:80")}
			}
			for range deployEvery / scrapeEvery {
				s.elapse(scrapeEvery)
				require.Empty(t, s.findings(), "after deploy %d", deploy)
			}
			require.Greater(t, handled.Load()-before, int64(2*deployEvery/sendEvery), "the jobs, messages and ticks were handled")
		}
		for _, p := range append(replicas, producer) {
			p.stop()
		}
		require.Empty(t, s.log.String())
	})
}

func (p *program) lockInTurn() {
	l := lock.New(p.client, "db")
	p.repeat(func(ctx context.Context) error {
		held, err := l.Acquire(ctx)
		if err != nil {
			return err
		}
		backoff.Sleep(ctx, healthEvery)
		return held.Release(context.WithoutCancel(ctx))
	})
}
