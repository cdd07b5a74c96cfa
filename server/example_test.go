package server_test

import (
	"context"
	"fmt"
	"os"

	"github.com/latchkey-go/latchkey/server"
)

// A program starts a member, and uses it through the member's own client.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "latchkey") // a real program keeps its directory
	if err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()

	m, err := server.Start(ctx, server.Config{
		DataDir:          dir,
		ListenClientURLs: []string{"http://127.0.0.1:0"}, // port 0 takes a free one
		ListenPeerURLs:   []string{"http://127.0.0.1:0"},
	})
	if err != nil {
		panic(err)
	}
	select {
	case <-m.Ready():
	case <-m.Done():
		panic(m.Err())
	}

	c := m.Client()
	if _, err := c.Put(ctx, "greeting", []byte("hello")); err != nil {
		panic(err)
	}
	kv, err := c.GetOne(ctx, "greeting")
	if err != nil {
		panic(err)
	}
	fmt.Println(string(kv.Value))

	if err := m.Stop(ctx); err != nil { // also closes c
		panic(err)
	}
	// Output: hello
}
