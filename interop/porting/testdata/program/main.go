// This program uses Go kit's etcd adapter and Latchkey's library on the member whose address is its argument. Each
// reads what the other has written.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, endpoint string) error {
	c, err := client.New(client.Config{Endpoints: []string{endpoint}, SessionTTL: time.Minute, RequestTimeout: time.Minute})
	if err != nil {
		return err
	}
	defer c.Close()

	adapter, err := register(ctx, endpoint, "first")
	if err != nil {
		return err
	}
	registered, err := c.Get(ctx, "mail/", client.Prefix())
	if err != nil {
		return err
	}
	for _, kv := range registered.KVs {
		fmt.Printf("the library reads %s\n", kv.Value)
	}

	changed := make(chan struct{})
	go adapter.WatchPrefix("releases/", changed)
	<-changed // the watch has begun
	err = lock.New(c, "deploy").Do(ctx, func(ctx context.Context, h *lock.Held) error {
		_, err := h.Txn().Then(client.OpPut("releases/current", []byte("second"))).Commit(ctx)
		return err
	})
	if err != nil {
		return err
	}
	<-changed
	releases, err := adapter.GetEntries("releases/")
	if err != nil {
		return err
	}
	fmt.Println("the adapter reads", releases)
	return nil
}
