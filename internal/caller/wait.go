package caller

import "context"

type waitKey struct{}

// OnWait returns a context in which a lock or a campaign calls f whenever it begins to wait for another contender, and a
// queue's Cron when it has stored its entries. Until then, the call is busy with the cluster. f must not block.
func OnWait(ctx context.Context, f func()) context.Context {
	return context.WithValue(ctx, waitKey{}, f)
}

// Waits calls the function of [OnWait], if there is one.
func Waits(ctx context.Context) {
	if f, ok := ctx.Value(waitKey{}).(func()); ok {
		f()
	}
}
