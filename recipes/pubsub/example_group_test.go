package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// topicWith starts a member, and returns a topic that has some messages with one key.
func topicWith(values ...string) (topic *pubsub.Topic[string], stop func()) {
	c, stop := member()
	topic, err := pubsub.Open[string](context.Background(), c, "orders", pubsub.MaxAge(time.Hour))
	for i := 0; err == nil && i < len(values); i++ {
		_, err = topic.Publish(context.Background(), values[i], pubsub.Key("customer-3"))
	}
	if err != nil {
		log.Fatal(err)
	}
	return topic, stop
}

// A message that fails is retried, and later messages with its key wait.
func ExampleGroup_Run() {
	orders, stop := topicWith("placed", "paid")
	defer stop()

	ctx, shutDown := context.WithCancel(context.Background()) // in a program: signal.NotifyContext
	defer shutDown()
	err := orders.Group("shipping").Run(ctx, func(_ context.Context, m *pubsub.Msg[string]) error {
		fmt.Println(m.Value, "attempt", m.Attempt)
		if m.Value == "placed" && m.Attempt == 1 {
			return errors.New("warehouse is down")
		}
		if m.Value == "paid" {
			shutDown()
		}
		return nil
	}, pubsub.WithConcurrency(4), pubsub.WithTimeout(time.Minute))
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output:
	// placed attempt 1
	// placed attempt 2
	// paid attempt 1
}

func ExampleGroup_Batches() {
	orders, stop := topicWith("placed", "paid", "shipped")
	defer stop()

	for batch, err := range orders.Group("archive").Batches(context.Background(), 3, time.Minute) {
		if err != nil {
			log.Fatal(err)
		}
		for _, m := range batch.Messages {
			fmt.Println(m.Value)
		}
		batch.Done() // otherwise the break would deliver it again
		break
	}
	// Output:
	// placed
	// paid
	// shipped
}

// A message that a retry cannot fix becomes a dead letter, and is redriven after the repair.
func ExampleGroup_Redrive() {
	orders, stop := topicWith("unknown product", "book")
	defer stop()
	shipping := orders.Group("shipping")

	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()
	_ = shipping.Run(ctx, func(_ context.Context, m *pubsub.Msg[string]) error {
		if m.Value != "book" {
			return pubsub.Discard(errors.New("not in the catalog"))
		}
		shutDown()
		return nil
	})

	ctx = context.Background()
	for letter, err := range shipping.Dead(ctx) {
		if err == nil {
			fmt.Printf("%s: %s\n", letter.Msg.Value, letter.Error)
			err = shipping.Redrive(ctx, letter)
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	lag, err := shipping.Lag(ctx)
	fmt.Println("waiting again:", lag.Messages, err)
	// Output:
	// unknown product: not in the catalog
	// waiting again: 1 <nil>
}

// Seek skips or replays messages, and Lag shows how many are left.
func ExampleGroup_Seek() {
	orders, stop := topicWith("placed", "paid")
	defer stop()
	ctx, billing := context.Background(), orders.Group("billing")

	for _, start := range []pubsub.Start{pubsub.Latest(), pubsub.Earliest()} {
		if err := billing.Seek(ctx, start); err != nil {
			log.Fatal(err)
		}
		lag, err := billing.Lag(ctx)
		fmt.Println(start, lag.Messages, err)
	}
	// Output:
	// latest 0 <nil>
	// earliest 2 <nil>
}

func ExampleWithMiddleware() {
	orders, stop := topicWith("placed")
	defer stop()

	logged := func(next pubsub.RawHandler) pubsub.RawHandler {
		return func(ctx context.Context, m *pubsub.Msg[[]byte]) error {
			err := next(ctx, m)
			fmt.Printf("%s %s: %v\n", m.Key, m.Value, err)
			return err
		}
	}
	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()
	_ = orders.Group("shipping").Run(ctx, func(context.Context, *pubsub.Msg[string]) error {
		shutDown()
		return nil
	}, pubsub.WithMiddleware(logged))
	// Output: customer-3 "placed": <nil>
}

// A handler can be tested without a server.
func ExampleNewMsg() {
	ship := func(ctx context.Context, m *pubsub.Msg[string]) error {
		return m.Tx(ctx, func(tx *client.Tx) error {
			tx.Put("parcels/7", []byte(m.Value))
			return nil
		})
	}
	tx := client.NewMemoryTx()
	if err := ship(context.Background(), pubsub.NewMsg("book", tx)); err != nil {
		log.Fatal(err)
	}
	parcel, err := tx.Get("parcels/7")
	fmt.Println(string(parcel.Value), err)
	// Output: book <nil>
}
