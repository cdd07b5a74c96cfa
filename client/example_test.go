package client_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server"
)

func Example() {
	endpoints, stop := startMember()
	defer stop()

	c, err := client.New(client.Config{Endpoints: endpoints, Namespace: "shop/"})
	check(err)
	defer c.Close()
	ctx := context.Background()
	_, err = c.Put(ctx, "greeting", []byte("hello"))
	check(err)
	kv, err := c.GetOne(ctx, "greeting")
	check(err)
	fmt.Printf("%s%s is %s\n", c.Prefix(), kv.Key, kv.Value)
	// Output: shop/greeting is hello
}

// A write has three outcomes.
func ExampleClient_Put() {
	c, stop := exampleClient()
	defer stop()

	const revoked = client.LeaseID(7)
	_, err := c.Put(context.Background(), "a", []byte("1"), client.WithLease(revoked))
	switch {
	case err == nil:
		fmt.Println("written")
	case errors.Is(err, client.ErrUncertain):
		fmt.Println("it may have been written, or may be later")
	default:
		fmt.Println("not written; starting over can succeed:", client.IsTransient(err))
	}
	// Output: not written; starting over can succeed: true
}

// Create a key only if it does not exist, and otherwise read it.
func ExampleClient_Txn() {
	c, stop := exampleClient()
	defer stop()

	for _, name := range []string{"ann", "bob"} {
		res, err := c.Txn().
			If(client.Missing("owner")).
			Then(client.OpPut("owner", []byte(name))).
			Else(client.OpGet("owner")).
			Commit(context.Background())
		check(err)
		if !res.Succeeded {
			fmt.Printf("%s finds that %s is the owner\n", name, res.Results[0].Get.KVs[0].Value)
		}
	}
	// Output: bob finds that ann is the owner
}

// Compare a revision that was read earlier, unless the cluster has been restored or re-created since.
func ExampleTxn_InEpoch() {
	c, stop := exampleClient()
	defer stop()
	ctx := context.Background()

	epoch := c.Epoch()
	put, err := c.Put(ctx, "state", []byte("draft"))
	check(err)
	res, err := c.Txn().InEpoch(epoch).
		If(client.ModRevision("state").Equal(put.Revision)).
		Then(client.OpPut("state", []byte("published"))).
		Commit(ctx)
	if errors.Is(err, client.ErrClusterChanged) {
		fmt.Println("read the state again")
		return
	}
	check(err)
	fmt.Println(res.Succeeded)
	// Output: true
}

// Take one item from stock and write an order, both or neither.
func ExampleClient_Update() {
	c, stop := exampleClient()
	defer stop()
	ctx := context.Background()

	stock, orders := client.NewTyped[int](c, "stock/"), client.NewTyped[string](c, "orders/")
	_, err := stock.Put(ctx, "teapot", 1)
	check(err)
	for _, order := range []string{"4711", "4712"} {
		err := c.Update(ctx, func(tx *client.Tx) error {
			n, err := stock.GetTx(tx, "teapot")
			if err != nil {
				return err
			}
			if n == 0 {
				return errors.New("sold out")
			}
			return errors.Join(stock.PutTx(tx, "teapot", n-1), orders.PutTx(tx, order, "one teapot"))
		}, client.ExactlyOnce())
		fmt.Println(order, err)
	}
	// Output:
	// 4711 <nil>
	// 4712 sold out
}

// Read a prefix and follow it from there. After a transient error, such as a compaction, start again with the read.
func ExampleClient_Watch() {
	c, stop := exampleClient()
	defer stop()
	ctx := context.Background()

	now, err := c.Get(ctx, "config/", client.Prefix())
	check(err)
	fmt.Println(len(now.KVs), "settings")
	_, err = c.Put(ctx, "config/rate", []byte("10")) // before the watch begins, and not missed
	check(err)
	for ev, err := range c.Watch(ctx, "config/", client.Prefix(), client.FromRevision(now.Revision+1)) {
		check(err)
		fmt.Printf("%s is now %s\n", ev.KV.Key, ev.KV.Value)
		break
	}
	// Output:
	// 0 settings
	// config/rate is now 10
}

// A key that ends with its session, or with the process.
func ExampleSession() {
	c, stop := exampleClient()
	defer stop()
	ctx := context.Background()

	s, err := c.NewSession(ctx, client.SessionTTL(time.Minute))
	check(err)
	_, err = c.Put(ctx, "workers/7", []byte("10.0.0.7:9000"), client.WithLease(s.ID()))
	check(err)
	fmt.Println(s.State())
	check(s.Close(ctx))
	<-s.Context().Done() // also when the session is lost
	_, err = c.GetOne(ctx, "workers/7")
	fmt.Println(s.State(), errors.Is(err, client.ErrNotFound))
	// Output:
	// active
	// lost true
}

// Write only while the key that proves ownership is still the one that this process created.
func ExampleClient_Guarded() {
	c, stop := exampleClient()
	defer stop()
	ctx := context.Background()

	put, err := c.Put(ctx, "owner", nil)
	check(err)
	guard := client.CreateRevision("owner").Equal(put.Revision)
	_, err = c.Delete(ctx, "owner") // as the end of its lease would
	check(err)
	_, err = c.Guarded(errors.New("no longer the owner"), guard).Then(client.OpPut("state", []byte("done"))).Commit(ctx)
	fmt.Println(err)
	// Output: transaction guard failed: no longer the owner
}

// Change a typed value, starting from what other processes have left.
func ExampleTyped() {
	c, stop := exampleClient()
	defer stop()

	type config struct{ Workers int }
	settings := client.NewTyped[config](c, "settings/")
	for range 2 {
		item, err := settings.Update(context.Background(), "crawler", func(old config, _ bool) (config, error) {
			old.Workers++
			return old, nil
		})
		check(err)
		fmt.Printf("%+v\n", item.Value)
	}
	// Output:
	// {Workers:1}
	// {Workers:2}
}

// Move a running client to other members.
func ExampleClient_SetEndpoints() {
	endpoints, stop := startMember()
	defer stop()

	c, err := client.New(client.Config{Endpoints: []string{"unix:///nonexistent/member.sock"}})
	check(err)
	defer c.Close()
	check(c.SetEndpoints(endpoints...))
	members, err := c.Members(context.Background())
	check(err)
	fmt.Println(len(members), "member")
	// Output: 1 member
}

// startMember starts a cluster of one member in this process.
func startMember() (endpoints []string, stop func()) {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "example-client-")
	check(err)
	s, err := server.Start(ctx, server.Config{
		DataDir:          dir,
		ListenClientURLs: []string{"http://127.0.0.1:0"},
		ListenPeerURLs:   []string{"http://127.0.0.1:0"},
	})
	check(err)
	<-s.Ready()
	return s.Client().Endpoints(), func() { check(errors.Join(s.Stop(ctx), os.RemoveAll(dir))) }
}

// exampleClient returns a client of a new member.
func exampleClient() (c *client.Client, stop func()) {
	endpoints, stopMember := startMember()
	c, err := client.New(client.Config{Endpoints: endpoints})
	check(err)
	return c, func() {
		check(c.Close())
		stopMember()
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
