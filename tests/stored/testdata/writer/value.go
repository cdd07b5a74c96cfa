//go:build !v0.9.0

package main

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/counter"
)

func init() { tagged = append(tagged, writeValue) }

func writeValue(c *client.Client) {
	must(counter.NewValue[[]string](c, "colors").Set(ctx, []string{"red", "green"}))
}
