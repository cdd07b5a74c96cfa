package rate_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server"
)

// Call a partner at most ten times a second for each tenant.
func Example() {
	ctx, c, stop := cluster()
	defer stop()

	crm := rate.New(c, "crm", 10, 1)
	for page := range 3 {
		check(crm.Wait(ctx, "acme"))
		fmt.Println("fetching page", page)
	}
	// Output:
	// fetching page 0
	// fetching page 1
	// fetching page 2
}

// Send each user at most one reminder an hour.
func ExampleLimiter_Allow() {
	ctx, c, stop := cluster()
	defer stop()

	reminders := rate.New(c, "reminders", rate.Every(time.Hour), 1)
	for _, user := range []string{"user-1", "user-2", "user-1"} {
		err := reminders.Allow(ctx, user)
		if limited, ok := errors.AsType[*rate.LimitedError](err); ok {
			fmt.Println(user, "must wait for", limited.RetryAfter.Round(time.Hour))
			continue
		}
		check(err)
		fmt.Println("reminding", user)
	}
	// Output:
	// reminding user-1
	// reminding user-2
	// user-1 must wait for 1h0m0s
}

// cluster starts a member. A real program calls client.New.
func cluster() (ctx context.Context, c *client.Client, stop func()) {
	ctx = context.Background()
	dir := must(os.MkdirTemp("", "example-rate-"))
	s := must(server.Start(ctx, server.Config{
		DataDir: dir, ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
	}))
	return ctx, s.Client(), func() {
		_ = s.Stop(ctx)
		_ = os.RemoveAll(dir)
	}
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
