package pubsub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// raiseLimits raises and records the limits that Open names. If the store refuses that, the stored limits stay.
func raiseLimits(ctx context.Context, h *store.Handle, given store.Retention) error {
	in := h.Last()
	before := h.Settings()
	after := before.AfterOpen(given)
	if after == before {
		return nil
	}
	// A user who may not write would otherwise try to record in every Open.
	onlyRecords := after.Retention == before.Retention
	if onlyRecords && !shared.First(h.Client, fmt.Sprint("record retention ", h.Name, given, in.Created)) {
		return nil
	}
	ctx, cancel := retry.Bounded(ctx, h.Client)
	defer cancel()
	err := retry.Do(ctx, func() error { return in.OpenRetention(ctx, given) })
	switch {
	case onlyRecords, errors.Is(err, client.ErrPermissionDenied), errors.Is(err, client.ErrNoSpace):
		return nil
	case err != nil:
		return fmt.Errorf("raise the retention: %w", err)
	}
	extendGuard(ctx, in, before.Retention.Age)
	return nil
}

// warnOfRetention logs, once, limits in the options that do not apply or are probably a mistake.
func (o *options) warnOfRetention(h *store.Handle) {
	c := h.Client
	given := Retention(o.settings.Retention)
	stored := Retention(h.Retention())
	if o.bounded && given != stored && shared.First(c, fmt.Sprint("retention ", h.Name, given, stored)) {
		c.Logger().Warn("topic has another retention than the options of Open; keeping it, use SetRetention to change it",
			"topic", h.Name, "stored", stored.String(), "options", given.String())
	}
	if warning := o.retentionWarning(); warning != "" && shared.First(c, warning+h.Name) {
		c.Logger().Warn(warning, "topic", h.Name)
	}
}

// retentionWarning describes limits that are probably a mistake, or is empty.
func (o *options) retentionWarning() string {
	switch r := o.settings.Retention; {
	case r.Age > 0 && r.Age < time.Millisecond:
		return "topic's options set a MaxAge below a millisecond, so messages expire at once; multiply it by a unit such as time.Second"
	case o.bounded && !o.unlimited && !r.Interest && r.Age <= 0 && r.Bytes <= 0 && r.Messages <= 0:
		return "topic's options set no positive limit, so a new topic keeps everything; set one, or use Unlimited"
	}
	return ""
}

// warnOfUncountedOverhead logs, once, that a topic's byte limit counts only the values of its records.
func warnOfUncountedOverhead(h *store.Handle) {
	const warning = "topic's stored MaxBytes omits about 330 bytes of overhead for each record, " +
		"so small messages can fill the store; to count it, which may delete messages, " +
		"remove the byte limit and set it again with SetRetention or latchkey topic trim"
	s := h.Settings()
	if s.Retention.Bytes > 0 && !s.Overhead && shared.First(h.Client, "overhead "+h.Name) {
		h.Client.Logger().Warn(warning, "topic", h.Name, "stored", Retention(s.Retention).String())
	}
}

// maxBytesPercent is the share of a quota that a topic's byte limit may have. Publishers stop at 90 %, and between two
// passes a topic exceeds its limit by a tenth or more.
const maxBytesPercent = 80

// warnOfSmallQuota logs, once, that publishers are refused before a topic is trimmed to its byte limit.
func warnOfSmallQuota(ctx context.Context, h *store.Handle) {
	const warning = "topic's MaxBytes does not fit its quota, so publishers are refused before old messages are deleted; " +
		"lower it to at most 70 % of the quota with SetRetention or latchkey topic trim, or raise the quota"
	limit := h.Retention().Bytes
	if limit <= 0 {
		return
	}
	guard := space.Of(h.Client, h.Keys.Prefix)
	tooSmall := func() (client.Quota, bool) {
		quota, found := guard.Smallest(ctx)
		return quota, found && limit > quota.Limit/100*maxBytesPercent
	}
	quota, small := tooSmall()
	if !small || !shared.First(h.Client, fmt.Sprint("quota ", h.Name, limit, quota.Limit)) {
		return
	}
	guard.Refresh(ctx) // the quota may have been raised
	quota, small = tooSmall()
	if !small {
		return
	}
	log := h.Client.Logger().With("topic", h.Name, "max_bytes", limit, "quota", quota.Limit)
	if quota.Prefix != "" {
		log = log.With("prefix", quota.Prefix)
	}
	log.Warn(warning)
}
