//go:build v0.3.0

package main

import "github.com/latchkey-go/latchkey/recipes/pubsub"

var (
	discard         = pubsub.Discard
	withBackoff     = pubsub.WithBackoff
	withConcurrency = pubsub.WithConcurrency
)
