package console

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestFindingsOfQuotas(t *testing.T) {
	levels := func(c sampler.Cluster) (found []level) {
		var r report
		r.addQuotas(clusterPage{Cluster: c})
		for _, f := range r.findings {
			found = append(found, f.Level)
		}
		return found
	}
	for used, want := range map[int64][]level{799: nil, 800: {warning}, 899: {warning}, 900: {critical}, 5000: {critical}} {
		require.Equal(t, want, levels(sampler.Cluster{Quotas: []client.Quota{{Prefix: "a/", Used: used, Limit: 1000}}}), used)
	}
	require.Equal(t, []level{unseen}, levels(sampler.Cluster{QuotasErr: client.ErrUnavailable}))
}

func TestPagesShowQuotas(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		b := open(t, c, Config{})
		require.NotContains(t, b.page("cluster"), `id="quotas"`)

		const prefix = "<blink>\u202e/"
		require.NoError(t, c.SetQuota(t.Context(), prefix, 1024))
		put(t, c, prefix+"a", strings.Repeat("x", 600))
		b.overviewWith("uses 84% of its quota of 1 KiB")
		require.Regexp(t, `(?s)id="quotas".*&lt;blink&gt;.*868 B.*1 KiB.*84%`, b.page("cluster"))
		require.NotRegexp(t, "<blink>|\u202e", b.page("")+b.page("cluster"))

		require.NoError(t, c.RemoveQuota(t.Context(), prefix))
		b.overviewWith(allIsWell)
	})
}
