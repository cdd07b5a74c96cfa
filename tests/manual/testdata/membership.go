package snippets

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/membership"
)

type Tags struct{}

var (
	ctx   context.Context
	c     *client.Client
	write func(context.Context, fence.Token) error
)
