//go:build integration

package sampler

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/discovery"
)

func TestServiceThatHasLostItsLastInstanceIsReportedForAnHour(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		s, err := r.client.NewSession(r.ctx)
		require.NoError(t, err)
		for _, name := range []string{"gone", "returns", "has another"} {
			r.register(name, discovery.WithSession(s))
		}
		r.register("has another")
		closed := r.register("closed")
		_, err = r.client.Put(r.ctx, "etcd/a", []byte(`{"Op":0,"Addr":"a:80"}`), client.WithLease(s.ID()))
		require.NoError(t, err)
		r.member.Elapse(time.Second)
		require.Empty(t, r.vacancies())

		require.NoError(t, closed.Close(r.ctx))
		require.NoError(t, r.client.Revoke(r.ctx, s.ID()))
		r.member.Elapse(time.Second)
		require.Equal(t, []string{"service gone lost", "service returns lost"}, r.vacancies())
		r.register("returns")
		r.member.Elapse(time.Second)
		require.Equal(t, []string{"service gone lost"}, r.vacancies())
		r.member.Elapse(lostSpan)
		require.Empty(t, r.vacancies())
	})
}
