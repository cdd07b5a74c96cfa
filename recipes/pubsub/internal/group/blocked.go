package group

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/cmdline"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// blockedRepeat is how often a consumer logs a key that stays blocked.
	blockedRepeat = 10 * time.Minute
	// blockedLinesMax limits the blocked keys that a Run logs in a minute.
	blockedLinesMax = 10
)

// detailOf describes a message's failure.
func detailOf(d *delivery, cause error) store.Detail {
	detail := store.Detail{Key: d.key, Error: store.ShortError(cause)}
	if logged := store.ShortText(report.Text(cause)); logged != detail.Error {
		detail.Logged = logged
	}
	return detail
}

// setFailed records that a message holds up its key, if it has one. The caller holds tracker.mu.
func (d *delivery) setFailed(detail store.Detail) {
	if d.key != "" {
		d.since = cmp.Or(d.since, time.Now().UnixMilli())
		d.detail = detail
	}
}

// blocked reports whether a message has held up its key for store.BlockedAfter. The caller holds tracker.mu.
func (d *delivery) blocked(now time.Time) bool {
	return d.since > 0 && now.Sub(time.UnixMilli(d.since)) >= store.BlockedAfter
}

// blockedKey is the failing message of a blocked key, at one moment.
type blockedKey struct {
	offset store.Offset
	history
}

// blockedLog logs the blocked keys of a partition (rule report-key). It is immutable.
type blockedLog struct {
	topic     *store.Topic
	group     string
	partition int
	log       *slog.Logger
	tracker   *tracker
	budget    *logBudget // shared with the other partitions
}

// run logs until ctx ends. It goes by the time and not by the attempts, which may be hours apart.
func (l *blockedLog) run(ctx context.Context) {
	for backoff.Sleep(ctx, blockedTick) {
		now := time.Now()
		due, total := l.tracker.takeBlockedKeys(now, l.budget)
		for _, k := range due {
			offset := k.offset.String()
			log := l.log.With("offset", offset) // so that the lines of several keys are not merged
			log.Warn("key is blocked by a message that keeps failing; repair the cause, or bury the message",
				"key", k.detail.Key, "attempts", k.failures, "failing_for", now.Sub(time.UnixMilli(k.since)).Round(time.Second),
				"error", cmp.Or(k.detail.Logged, k.detail.Error), "partition", l.partition, "blocked_in_partition", total,
				"command", cmdline.Latchkey(l.topic.Client.Prefix(), "topic bury", l.topic.Name, l.group, offset))
		}
	}
}

// logBudget allows blockedLinesMax lines in a minute. It is safe for concurrent use.
type logBudget struct {
	mu    sync.Mutex // protects the fields below
	began time.Time
	used  int
}

// take reports whether another line is allowed.
func (b *logBudget) take(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.began) >= time.Minute {
		b.began = now
		b.used = 0
	}
	b.used++
	return b.used <= blockedLinesMax
}
