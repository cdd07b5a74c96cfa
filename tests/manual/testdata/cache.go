package snippets

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/cache"
)

type Limit struct{}

var (
	ctx context.Context
	c   *client.Client
)
