//go:build v0.7.0

package main

import (
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

func init() { tagged = append(tagged, writeRate) }

// writeRate leaves two of five permits.
func writeRate(c *client.Client) {
	before := time.Now()
	check(rate.New(c, "api", rate.Every(time.Hour), 5).AllowN(ctx, "ann", 3))
	note(c, "permits", []time.Time{before, time.Now()})
}
