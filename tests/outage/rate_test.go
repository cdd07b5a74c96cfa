package outage

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

// awaitPermits is almost always in a call of Wait. It reports a token after the next grant.
func awaitPermits(ctx context.Context, c *client.Client, report func(string)) error {
	limiter := rate.New(c, name, rate.Every(100*time.Millisecond), 1)
	for {
		reading, cancel := context.WithTimeout(ctx, probeTime)
		token, readErr := c.GetOne(reading, "token")
		cancel()
		if err := limiter.Wait(ctx, "tenant"); err != nil {
			return err
		}
		if readErr == nil {
			report(string(token.Value))
		}
	}
}
