package snippets

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/counter"
)

var (
	ctx context.Context
	c   *client.Client
)
