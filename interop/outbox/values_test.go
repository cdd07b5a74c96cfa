package outbox_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"slices"
	"sort"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// awkwardTexts break SQL or JSON that is built carelessly, or equal each other under a collation or a lossy encoding.
var awkwardTexts = []string{
	"mail", "MAIL", "mail ", "mäil", "m%", "m_il", "mail%20", "📬", "📭",
	`'; DROP TABLE latchkey_outbox; --`, `"\`, "$1 ?", "a\nb",
	"mail\x00", "mail%00", "\xff", "\xfe", "\ufffd", "a/b", "a+b",
}

func TestAwkwardValuesAndOptionsArriveUnchanged(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		mail := r.queue("mail")
		news := r.topic("news")
		for _, text := range awkwardTexts {
			mail.commit(text, queue.Group(text), queue.Unique(text), queue.Header("\xff", text))
			news.commit(text, pubsub.Key(text), pubsub.DedupID(text), pubsub.WithHeader(text, text))
		}
		r.start(news.Run)
		r.drain(mail)

		r.requireStored(mail, awkwardTexts...)
		for _, job := range mail.items() {
			text := string(job.Payload)
			assert.Equal(r, text, job.Group)
			assert.Equal(r, map[string]string{"\xff": text}, job.Header)
		}
		r.requireStored(news, awkwardTexts...)
		for _, message := range news.items() {
			text := string(message.Value)
			assert.Equal(r, text, message.Key)
			assert.Equal(r, pubsub.Header{text: text}, message.Header)
		}
	})
}

func TestSimilarDestinationsStayApart(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		in := func(namespace string) *rig { return r.withNamespace(r.namespace + namespace) }
		long := strings.Repeat("é", 127)
		boxes := map[string]box{
			"a topic with a queue's name":   r.topic("mail"),
			"queue/ in the name":            r.queue("a/queue/b"),
			"queue/ in the namespace":       in("queue/a/").queue("b"),
			"topic/ in a queue's name":      r.queue("a/topic/b"),
			"queue/ in a topic's namespace": in("queue/a/").topic("b"),
			"longest name 1":                r.queue(long + "-1"),
			"longest name 2":                r.queue(long + "-2"),
		}
		for _, text := range awkwardTexts {
			boxes["name "+text] = r.queue(text)
			boxes["namespace "+text] = in(text).queue("mail")
		}
		for label, b := range boxes {
			r.commit(b, label)
		}
		for label, b := range boxes {
			require.EqualValues(r, 1, r.stats(b).Waiting, "%q", label)
			stop := r.start(b.Run)
			r.await("the row is relayed", func() bool { return r.stats(b).Waiting == 0 })
			stop()
			r.requireStored(b, label)
		}
	})
}

func TestNamesAndValuesReachSQLOnlyAsParameters(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		var statements events[string]
		probed := r.withProbe(func(_ context.Context, s step) error {
			statements.add(s.statement)
			return nil
		})
		b := probed.queue("marker")
		probed.commit(b, "marker", "damaged")
		ids := r.waiting()
		r.replaceData(ids[1], "\x01marker")
		r.drain(b)
		r.stats(b)

		text := strings.Join(statements.all(), "\n")
		require.Contains(r, text, "DELETE")
		sources := r.column("SELECT id FROM latchkey_outbox_source")
		for _, value := range slices.Concat(ids, sources, []string{"marker", r.namespace}) {
			require.NotContains(r, text, value)
		}
	})
}

func TestTheLargestPayloadsAreRelayed(t *testing.T) { onEachDestination(t, relayLargestPayloads) }

func relayLargestPayloads(r *rig, open opener) {
	b := open(r)
	payload := strings.Repeat("\xff\x00", 1<<20)
	tooLarge := sort.Search(len(payload), func(size int) bool { return b.add(r.ctx, discardingTx{}, payload[:size]) != nil })
	require.InEpsilon(r, 1<<20, tooLarge, 0.1)
	largest := payload[:tooLarge-1]

	// A trace must not push a payload over the limit.
	tx := r.begin(b, "", payload[:300<<10], largest, "small")
	require.NoError(r, b.add(context.WithValue(r.ctx, traceKey{}, "trace"), tx, largest))
	require.NoError(r, tx.Commit())
	r.drain(b)
	require.Empty(r, r.column("SELECT refused FROM latchkey_outbox"))
	want := []string{"", payload[:300<<10], largest, "small", largest}
	require.True(r, slices.Equal(want, r.handle(b, len(want))), "the payloads have changed")
}

// discardingTx accepts every statement, and executes none.
type discardingTx struct{ outbox.Tx }

func (discardingTx) ExecContext(context.Context, string, ...any) (sql.Result, error) {
	return driver.RowsAffected(1), nil
}
