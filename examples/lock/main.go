// Lock takes a lock on a member that runs on this machine, such as
// `latchkey server`. It is the program of the README.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

func main() {
	c, err := client.New(client.Config{Endpoints: []string{"127.0.0.1:2379"}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err = lock.New(c, "deploy").Do(ctx, func(ctx context.Context, h *lock.Held) error {
		fmt.Println("mine, with fencing token", h.Token())
		return context.Cause(ctx) // ctx ends, with a cause, at a signal or if the lock is lost
	})
	if err != nil {
		log.Fatal(err)
	}
}
