package snippets

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

var (
	ctx   context.Context
	c     *client.Client
	read  func(context.Context) error
	write func(context.Context, fence.Token) error
)
