package console

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestFindingsOfBatches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		old := time.Now().Add(-time.Hour)
		started := func(id string) batch.Status { return batch.Status{ID: id, Started: old} }
		long := strings.Repeat("x", 200)
		followUps := sampler.Queue{Name: "s.done", Stats: queue.Stats{Dead: 2}}
		in := scope{link: link}

		var r report
		r.addUnswept(in, sampler.BatchSet{Name: "deploying", Stats: batch.Stats{Open: 1}, Oldest: started("a")})
		r.addUnswept(in, sampler.BatchSet{Name: "s", Stats: batch.Stats{Open: 2}, Oldest: started("a&b"), UnsweptSince: old})
		r.addUnswept(in, sampler.BatchSet{Name: "s", Stats: batch.Stats{Sweeper: "web:7", SweepError: "denied"}, UnsweptSince: old})
		r.addUnsealed(in, sampler.BatchSet{Name: "s", Unsealed: []batch.Status{started("a"), started("b"), started("c"), started("d")}})
		r.addDeadFollowUps(in, "s", followUps, []sampler.DeadFollowUp{{Batch: long, Error: "refused"}})
		r.addGap(in, sampler.Gap{Source: sampler.SourceBatches, Name: "s", Err: errors.New("denied")})
		require.Equal(t, []string{
			"critical: Batch a&b of s is not swept: no process calls Run for its set, which has 2 open batches -> ./batch?id=a%26b&name=s",
			"critical: Batch set s has a batch that web:7 cannot sweep [denied] -> ./batches?name=s",
			"warning: Batch a of s is not sealed: it started 1h 00m ago and gains no jobs -> ./batch?id=a&name=s",
			"warning: Batch b of s is not sealed: it started 1h 00m ago and gains no jobs -> ./batch?id=b&name=s",
			"warning: Batch c of s is not sealed: it started 1h 00m ago and gains no jobs -> ./batch?id=c&name=s",
			"warning: Batch set s has 4 batches in all that are not sealed -> ./batches?name=s",
			"warning: Batch " + long[:findingIDBytes] + "… of s has a dead follow-up [refused] -> ./batch?id=" + long + "&name=s",
			"warning: Batch set s has 2 dead follow-ups in all -> ./queue?name=s.done&state=dead",
			"not seen: Batch set s could not be read completely [denied] -> ./batches?name=s",
		}, findingLines(r.findings))
	})
}

func TestDeadFollowUpHasOneFinding(t *testing.T) {
	t.Parallel()
	onSite(t, func(s *site) {
		p := s.program()
		p.client = p.client.Namespace("shop/")
		p.work(succeed)
		p.sweep(func(ctx context.Context) error { return queue.Discard(fail(ctx)) })
		require.NoError(s.t, p.startBatch("<b>\n", succeed))
		s.elapse(2 * time.Minute) // until the failed attempt is no longer reported

		findings := s.findings()
		require.Len(s.t, findings, 1)
		require.Regexp(s.t, `Batch <b>\\n of payroll in shop/ has a dead follow-up.*database is down`, findings[0])
		require.Contains(s.t, s.console.send(http.MethodGet, "", "").Body.String(), `ns=shop~/batch?id=%3Cb%3E%0A&amp;name=payroll"`)
	})
}
