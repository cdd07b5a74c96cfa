package main

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// order is a message. It is stored as JSON.
type order struct {
	Customer string
	Number   int
}

// openOrders creates the topic if it does not exist. The limits also delete messages that no group has handled.
func openOrders(ctx context.Context, c *client.Client) (*pubsub.Topic[order], error) {
	return pubsub.Open[order](ctx, c, "orders", pubsub.MaxAge(24*time.Hour), pubsub.MaxBytes(64<<20))
}

// placeOrder returns once the message is durable. The message is stored once, even if a response is lost.
func placeOrder(ctx context.Context, c *client.Client, o order) error {
	orders, err := openOrders(ctx, c)
	if err != nil {
		return err
	}
	_, err = orders.Publish(ctx, o, pubsub.Key(o.Customer)) // messages with one key are handled in order
	return err
}

// shipOrders handles messages until ctx ends. All workers that call it share them; another group would get them all again.
func shipOrders(ctx context.Context, c *client.Client) error {
	orders, err := openOrders(ctx, c)
	if err != nil {
		return err
	}
	return orders.Group("shipping").Run(ctx, func(ctx context.Context, m *pubsub.Msg[order]) error {
		// A handler can run twice, but its transaction commits once, with the group's cursor.
		return m.Tx(ctx, func(tx *client.Tx) error {
			tx.Put(fmt.Sprintf("shop/shipped/%d", m.Value.Number), []byte(m.Value.Customer))
			return nil
		})
	})
}
