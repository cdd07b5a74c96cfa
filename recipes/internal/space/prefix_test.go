package space

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// fakeQuotas are the quotas over a fakeHolder.
type fakeQuotas struct {
	rows  []client.Quota
	asked int
}

func (q *fakeQuotas) QuotasOf(context.Context, string) ([]client.Quota, error) {
	q.asked++
	return q.rows, nil
}

func (*fakeQuotas) Prefix() string { return "a/" }

func (q *fakeQuotas) meter() func() (*meter, func()) {
	m := newPrefixMeter(q, "k/")
	return func() (*meter, func()) { return m, func() {} }
}

func (q *fakeQuotas) holder() *fakeHolder {
	h := newHolder(&fakeStore{usage: client.Usage{Quota: quota}})
	h.prefixes = q.meter()
	return h
}

func TestProducersWithoutAQuotaRarelyAsk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var quotas fakeQuotas
		h := quotas.holder()
		for range 1000 {
			require.NoError(t, h.Admit(t.Context(), 500))
			<-time.After(noQuotaAge / 1000)
		}
		require.Equal(t, 1, quotas.asked)
		quotas.rows = []client.Quota{{Prefix: "a/", Used: 901, Limit: 1000}}
		require.ErrorContains(t, h.Admit(t.Context(), 500), `prefix "a/" uses 901 bytes of its quota of 1000`)
	})
}

func TestDrainingAtAFullPrefix(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		quotas := fakeQuotas{rows: []client.Quota{{Prefix: "a/", Used: 900, Limit: 1000}}}
		ctx, h := t.Context(), quotas.holder().hold(1, prefixBacklogBytes)
		require.NoError(t, h.Admit(Draining(ctx), 40))
		require.ErrorIs(t, h.Admit(Draining(ctx), 41), client.ErrNoSpace)
		require.NoError(t, h.Admit(Replacing(ctx, Job{Key: "a/job", Size: 500}), 500))
		require.ErrorIs(t, h.Admit(Replacing(ctx, Job{Key: "a/job", Size: 500}), 501), client.ErrNoSpace)
		require.ErrorIs(t, h.Admit(Replacing(ctx, Job{Key: "b/job", Size: 500}), 500), client.ErrNoSpace, "it frees another prefix")
		require.ErrorIs(t, h.Admit(Replacing(ctx, Job{Key: "a/job", Size: 500, Packed: true}), 500), client.ErrNoSpace, "a packed job frees no key")
		require.NoError(t, h.Admit(Replacing(ctx, Job{Key: h.backlog.name + "job", Packed: true}), 500), "into its own queue")

		h.kvs = nil
		<-time.After(maxAge)
		require.ErrorIs(t, h.Admit(ctx, 13), client.ErrNoSpace)
		require.NoError(t, h.Admit(ctx, 12), "a quarter of what is free below 95 %")
		admission, err := h.AdmitStaged(Draining(ctx), prefixBacklogBytes)
		require.NoError(t, err)
		require.NoError(t, admission(ctx))
		h.hold(1, prefixBacklogBytes)
		require.NoError(t, admission(ctx), "a repeated commit keeps its room")
		require.ErrorIs(t, h.Admit(Draining(ctx), 41), client.ErrNoSpace)
	})
}
