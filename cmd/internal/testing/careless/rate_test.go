//go:build integration

package careless

import (
	"context"
	"fmt"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/latchkey-go/latchkey/recipes/rate"
)

func returnsARefusal(r *rig) { snoozesWhenLimited(r, func(err error) error { return err }) }

func wrapsARefusal(r *rig) {
	snoozesWhenLimited(r, func(err error) error { return fmt.Errorf("call the partner: %w", err) })
}

// snoozesWhenLimited asks for one permit too many, in as many calls as there are attempts.
func snoozesWhenLimited(r *rig, wrap func(error) error) {
	r.expect(outcome{calls: maxAttempts + 1}, func(ctx context.Context, d *delivery, call int) error {
		limiter := rate.New(d.client, name, rate.Every(2*time.Second), 1)
		assert.NoError(r, limiter.Allow(ctx, "tenant"), "a snooze lasts until the next permit")
		if call > maxAttempts {
			return nil
		}
		err := limiter.Allow(ctx, "tenant")
		assert.ErrorIs(r, err, rate.ErrLimited)
		return wrap(err)
	})
}
