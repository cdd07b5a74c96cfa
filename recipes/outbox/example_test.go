package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Send a mail exactly if its order is stored. The program must also import a driver: github.com/jackc/pgx/v5/stdlib.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c := must(client.New(client.Config{Endpoints: []string{os.Getenv("LATCHKEY_ENDPOINTS")}}))
	defer c.Close()
	db := must(sql.Open("pgx", os.Getenv("DATABASE_URL")))
	defer db.Close()
	must(db.ExecContext(ctx, outbox.Schema))
	must(db.ExecContext(ctx, `CREATE TABLE IF NOT EXISTS orders (customer text)`))

	q := must(queue.Open[string](ctx, c, "mail"))
	mail := must(outbox.OpenQueue(ctx, db, q))
	var relay sync.WaitGroup
	relay.Go(func() { check(mail.Run(ctx)) })

	tx := must(db.BeginTx(ctx, nil))
	must(tx.ExecContext(ctx, `INSERT INTO orders (customer) VALUES ($1)`, "ada@example.org"))
	check(mail.Enqueue(ctx, tx, "ada@example.org"))
	check(tx.Commit())

	check(q.Run(ctx, func(_ context.Context, j *queue.Job[string]) error {
		fmt.Println("confirming the order of", j.Value)
		stop()
		return nil
	}))
	relay.Wait()
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
