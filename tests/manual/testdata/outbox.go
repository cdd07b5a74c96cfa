package snippets

import (
	"context"
	"database/sql"

	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type Mail struct{ To string }

var (
	ctx  context.Context
	db   *sql.DB
	q    *queue.Queue[Mail]
	mail *outbox.Queue[Mail]
	to   string
)
