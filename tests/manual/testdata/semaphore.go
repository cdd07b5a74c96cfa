package snippets

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

var (
	ctx  context.Context
	c    *client.Client
	work func(context.Context) error
)
