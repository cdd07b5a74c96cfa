package snippets

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

type Order struct{ ID int }

var (
	ctx    context.Context
	c      *client.Client
	orders *pubsub.Topic[Order]
)
