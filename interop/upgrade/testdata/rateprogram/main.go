// Rateprogram takes permits of the key "acme" of the limiter "crm" until its standard input is closed. The tests build it
// against this tree and the last release.
//
// For each permit, it prints when the call began and ended, in Unix nanoseconds. It fails at the first error other than a refusal.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

var (
	endpoint  = flag.String("endpoint", "", "the member's address")
	namespace = flag.String("namespace", "", "the client's namespace")
	limit     = flag.Float64("limit", 1, "permits a second")
	burst     = flag.Int("burst", 1, "the burst")
	waits     = flag.Bool("waits", false, "call Wait instead of Allow")
	roundTrip = flag.Duration("round-trip", 0, "the delay of each request")
	pause     = flag.Duration("pause", 0, "the pause after each permit")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	c, err := client.New(client.Config{
		Endpoints:   []string{*endpoint},
		Namespace:   *namespace,
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(delay)},
	})
	if err != nil {
		return err
	}
	defer c.Close()
	limiter := rate.New(c, "crm", rate.Limit(*limit), *burst)
	take := limiter.Allow
	if *waits {
		take = limiter.Wait
	}
	ctx := untilInputEnds()
	for ctx.Err() == nil {
		began := time.Now()
		err := take(ctx, "acme")
		var limited *rate.LimitedError
		switch {
		case err == nil:
			fmt.Println(began.UnixNano(), time.Now().UnixNano())
			time.Sleep(*pause)
		case errors.As(err, &limited):
			time.Sleep(limited.RetryAfter)
		case ctx.Err() == nil || !errors.Is(err, context.Canceled):
			return err
		}
	}
	return nil
}

func delay(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	time.Sleep(*roundTrip / 2)
	defer time.Sleep(*roundTrip / 2)
	return invoke(ctx, method, req, reply, cc, opts...)
}

func untilInputEnds() context.Context {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	return ctx
}
