package snippets

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type Mail struct{ To string }

type Order struct{ ID int }

var (
	ctx    context.Context
	c      *client.Client
	q      *queue.Queue[Mail]
	orders *pubsub.Topic[Order]
	send   func(context.Context, string) error
	ship   func(context.Context, Order) error
	work   func(context.Context) error
)
