package snippets

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

type (
	Limit struct{}
	Order struct{ ID int }
	Tags  struct{}
)

var (
	ctx   context.Context
	c     *client.Client
	work  func(context.Context) error
	write func(context.Context, fence.Token) error
)
