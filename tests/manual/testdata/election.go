package snippets

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

var (
	ctx   context.Context
	c     *client.Client
	db    *sql.DB
	lead  func(context.Context, *election.Leadership[string]) error
	write func(context.Context, fence.Token) error
)
