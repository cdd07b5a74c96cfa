package election_test

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/server"
)

// Lead: the function runs whenever this process is the leader.
func ExampleElection_Run() {
	withCluster(func(ctx context.Context, c *client.Client) {
		e := election.New[string](c, "svc/leader")
		err := e.Run(ctx, "10.0.0.1:8080", func(ctx context.Context, l *election.Leadership[string]) error {
			// This transaction commits only during the term.
			if _, err := l.Txn().Then(client.OpPut("schedule", []byte("v1"))).Commit(ctx); err != nil {
				return err
			}
			fmt.Println("leading")
			return election.ErrStop
		})
		fmt.Println("stopped:", err)
	})
	// Output:
	// leading
	// stopped: <nil>
}

// Follow the leader.
func ExampleElection_Observe() {
	withCluster(func(ctx context.Context, c *client.Client) {
		e := election.New[string](c, "svc/leader")
		l, err := e.Campaign(ctx, "starting")
		check(err)
		for leader, err := range e.Observe(ctx) {
			check(err)
			fmt.Printf("vacant %v, value %q\n", leader.Vacant, leader.Value)
			switch {
			case leader.Vacant:
				return
			case leader.Value == "starting":
				check(l.Proclaim(ctx, "10.0.0.1:8080"))
			default:
				check(l.Resign(ctx))
			}
		}
	})
	// Output:
	// vacant false, value "starting"
	// vacant false, value "10.0.0.1:8080"
	// vacant true, value ""
}

// Prefer some candidates: a primary takes over from its standby.
func ExampleWithPreempt() {
	withCluster(func(ctx context.Context, c *client.Client) {
		standby, err := election.New[string](c, "db").Campaign(ctx, "standby")
		check(err)
		resigned := make(chan error)
		go func() {
			fmt.Println("preempted:", errors.Is(<-standby.StepDownRequested(), election.ErrPreempted))
			resigned <- standby.Resign(ctx)
		}()

		s, err := c.NewSession(ctx) // as another process has
		check(err)
		e := election.New[string](c, "db", election.WithSession(s), election.WithPriority(1), election.WithPreempt())
		_, err = e.Campaign(ctx, "primary")
		check(errors.Join(err, <-resigned))
		leader, err := e.Leader(ctx)
		check(err)
		fmt.Println(leader.Value, "leads")
	})
	// Output:
	// preempted: true
	// primary leads
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// withCluster calls f with a client of a new member.
func withCluster(f func(context.Context, *client.Client)) {
	ctx, loopback := context.Background(), []string{"http://127.0.0.1:0"}
	dir, err := os.MkdirTemp("", "example-election-")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()
	s, err := server.Start(ctx, server.Config{DataDir: dir, ListenClientURLs: loopback, ListenPeerURLs: loopback})
	check(err)
	defer func() { check(s.Stop(ctx)) }()
	f(ctx, s.Client())
}
