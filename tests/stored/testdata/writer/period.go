//go:build v0.3.0

package main

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

func init() { tagged = append(tagged, runOncePerDay) }

func runOncePerDay(c *client.Client) {
	check(lock.New(c, "daily").OncePer(24*time.Hour).Do(ctx, func(context.Context, *lock.Held) error { return nil }))
}
