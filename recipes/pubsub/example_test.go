package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server"
)

// pkg.go.dev shows each example with the helpers that it uses, but only if they are in the same file.

// An order and its message commit in one transaction. The consumer's write commits together with the group's cursor.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, stop := cluster()
	defer stop()

	type order struct{ Item string }
	orders, err := pubsub.Open[order](ctx, c, "shop/orders", pubsub.MaxAge(24*time.Hour), pubsub.MaxBytes(256<<20))
	if err != nil {
		log.Fatal(err)
	}
	// Store the order and publish its message, or do neither.
	err = c.Update(ctx, func(tx *client.Tx) error {
		tx.Put("orders/7", []byte("a book"))
		return orders.PublishTx(tx, order{Item: "a book"}, pubsub.Key("customer-3"))
	})
	if err != nil {
		log.Fatal(err)
	}
	// The consumer's write and the record that the message is handled commit together.
	working, done := context.WithCancel(ctx)
	_ = orders.Group("shipping").Run(working, func(ctx context.Context, m *pubsub.Msg[order]) error {
		defer done()
		return m.Tx(ctx, func(tx *client.Tx) error {
			tx.Put("parcels/7", []byte(m.Value.Item))
			return nil
		})
	})
	// A subscriber can still read the message afterwards.
	for m, err := range orders.Subscribe(ctx, pubsub.Earliest()) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(m.Key, "ordered", m.Value.Item)
		break
	}
	parcel, err := c.GetOne(ctx, "parcels/7")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("sent: %s\n", parcel.Value)
	// Output:
	// customer-3 ordered a book
	// sent: a book
}

// A dedup id makes it safe to repeat a Publish whose outcome was uncertain.
func ExampleTopic_Publish() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()

	type order struct{ ID int } // stored as JSON
	orders, err := pubsub.Open[order](ctx, c, "orders", pubsub.MaxAge(24*time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		_, err := orders.Publish(ctx, order{ID: 7}, pubsub.Key("customer-3"), pubsub.DedupID("order-7"))
		fmt.Println("published:", err == nil, "duplicate:", errors.Is(err, pubsub.ErrDuplicate))
	}
	// Output:
	// published: true duplicate: false
	// published: false duplicate: true
}

func ExampleTopic_PublishTx() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()
	events := filledTopic(ctx, c, "events")

	err := c.Update(ctx, func(tx *client.Tx) error { // both writes, or neither
		tx.Put("orders/7", []byte("paid"))
		return events.PublishTx(tx, "order 7 is paid")
	})
	if err != nil {
		log.Fatal(err)
	}
	printFirst(1, events.Subscribe(ctx, pubsub.Earliest()))
	// Output: events order 7 is paid
}

// A Publisher packs many messages into each commit.
func ExampleTopic_Publisher() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()

	p := filledTopic(ctx, c, "clicks").Publisher(pubsub.WithLinger(5 * time.Millisecond))
	var all []*pubsub.Pending
	for i := range 1000 {
		pending, err := p.Publish(ctx, fmt.Sprint("click ", i))
		if err != nil {
			log.Fatal(err)
		}
		all = append(all, pending)
	}
	if err := p.Close(ctx); err != nil {
		log.Fatal(err)
	}
	for _, pending := range all {
		if _, err := pending.Wait(ctx); err != nil { // each message has its own outcome
			log.Fatal(err)
		}
	}
	fmt.Println(len(all), "published")
	// Output: 1000 published
}

func ExampleTopic_Subscribe() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()
	news := filledTopic(ctx, c, "news", "yesterday's")

	live := news.Subscribe(ctx, pubsub.Latest())
	if _, err := news.Publish(ctx, "today's"); err != nil {
		log.Fatal(err)
	}
	for m, err := range live {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(m.Value)
		break
	}
	// Output: today's
}

// A durable subscription resumes where the last one with its name ended.
func ExampleDurable() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()
	news := filledTopic(ctx, c, "news", "one", "two")

	for run := range 2 {
		for m, err := range news.Subscribe(ctx, pubsub.Durable("archive", pubsub.Earliest())) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println("run", run, "got", m.Value)
			m.Done() // before a break
			break
		}
	}
	// Output:
	// run 0 got one
	// run 1 got two
}

func ExampleMerge() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()
	orders, refunds := filledTopic(ctx, c, "shop/orders", "7"), filledTopic(ctx, c, "shop/refunds", "7")

	printFirst(2, pubsub.Merge(ctx, pubsub.Earliest(), refunds, orders))
	// Output:
	// shop/orders 7
	// shop/refunds 7
}

// Match includes topics that are created later.
func ExampleMatch() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()

	rooms := pubsub.Match[string](ctx, c, "rooms/*", pubsub.Latest())
	filledTopic(ctx, c, "rooms/go", "hello")
	filledTopic(ctx, c, "audit", "not a room")
	filledTopic(ctx, c, "rooms/raft", "hi")
	printFirst(2, rooms)
	// Output:
	// rooms/go hello
	// rooms/raft hi
}

// Limits apply also to messages that a group has not handled. Its lag counts them.
func ExampleTopic_SetRetention() {
	ctx := context.Background()
	c, stop := cluster()
	defer stop()
	events := filledTopic(ctx, c, "events", "a", "b", "c", "d", "e")
	billing := events.Group("billing")
	if err := billing.Seek(ctx, pubsub.Earliest()); err != nil {
		log.Fatal(err)
	}

	if err := events.SetRetention(ctx, pubsub.Retention{Messages: 2}); err != nil {
		log.Fatal(err)
	}
	if _, err := events.Trim(ctx); err != nil { // or wait for the next pass
		log.Fatal(err)
	}
	lag, err := billing.Lag(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(lag.Messages, "waiting,", lag.Trimmed, "lost")
	// Output: 2 waiting, 3 lost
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

// filledTopic opens a topic, and publishes values to it.
func filledTopic(ctx context.Context, c *client.Client, name string, values ...string) *pubsub.Topic[string] {
	topic, err := pubsub.Open[string](ctx, c, name, pubsub.MaxAge(time.Hour))
	for i := 0; err == nil && i < len(values); i++ {
		_, err = topic.Publish(ctx, values[i])
	}
	if err != nil {
		log.Fatal(err)
	}
	return topic
}

// printFirst prints the first n messages of a loop.
func printFirst(n int, messages iter.Seq2[*pubsub.Msg[string], error]) {
	for m, err := range messages {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(m.Topic, m.Value)
		if n--; n == 0 {
			return
		}
	}
}

// topicWith starts a temporary cluster, and returns a topic that has some messages with one key.
func topicWith(values ...string) (topic *pubsub.Topic[string], stop func()) {
	c, stop := cluster()
	topic, err := pubsub.Open[string](context.Background(), c, "orders", pubsub.MaxAge(time.Hour))
	for i := 0; err == nil && i < len(values); i++ {
		_, err = topic.Publish(context.Background(), values[i], pubsub.Key("customer-3"))
	}
	if err != nil {
		log.Fatal(err)
	}
	return topic, stop
}

// cluster starts a temporary cluster of one member. To use a running cluster, call client.New instead.
func cluster() (c *client.Client, stop func()) {
	dir, err := os.MkdirTemp("", "example-pubsub-")
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	s, err := server.Start(ctx, server.Config{
		DataDir:          dir,
		ListenClientURLs: []string{"http://127.0.0.1:0"},
		ListenPeerURLs:   []string{"http://127.0.0.1:0"},
	})
	if err != nil {
		log.Fatal(err)
	}
	return s.Client(), func() {
		_ = s.Stop(ctx)
		_ = os.RemoveAll(dir)
	}
}
