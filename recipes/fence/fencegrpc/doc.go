// Package fencegrpc sends fencing tokens with gRPC calls, and rejects calls whose tokens are stale.
//
// The client sends the tokens in a call's context:
//
//	conn, err := grpc.NewClient(target, grpc.WithUnaryInterceptor(fencegrpc.UnaryClient()))
//	err = lock.New(c, "invoices").Do(ctx, func(ctx context.Context, h *lock.Held) error {
//		_, err := invoices.Pay(ctx, request) // ctx carries the token
//		return err
//	})
//	if errors.Is(err, fence.ErrStale) { ... } // a newer holder has called
//
// The server checks them with a gate:
//
//	var gate fence.Gate
//	s := grpc.NewServer(grpc.UnaryInterceptor(fencegrpc.UnaryServer(&gate, "invoices")))
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/extras.md#more-kinds-of-lock.
//
// This package is an extra. See [Core and extras].
//
// # Guarantees
//
//   - A unary handler runs only if, for each of the server's lock names, the call has a token at least as new as any
//     seen before. Other calls get FailedPrecondition, which this package's client also returns as a
//     [*fence.StaleError].
//   - While a handler runs, no other call is admitted under those names, so an older holder's call cannot finish after
//     a newer holder's has begun.
//   - A call that is canceled or times out while it waits for the gate never reaches its handler.
//   - gRPC's health service needs no token, and does not wait for the gate.
//
// The gate is in memory; see [fence.Gate.Raise]. Any client can send any token, so tokens protect against mistakes, not
// attacks.
//
// # Wire format
//
// Each token is a value of the metadata key "x-fence": the number, a space, and the lock's name, escaped as in a URL
// query. A malformed value counts as no token, and gRPC's metadata limit caps their number. A rejected call has the
// trailer "x-fence-stale": the rejected token, the newest token and the name, separated by spaces.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package fencegrpc
