package barrier

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// take waits for a slot in a channel that counts them.
func (sw *sharedWatch) take(ctx context.Context, slots chan<- struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	case <-sw.ctx.Done():
		return context.Cause(sw.ctx)
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

// admit waits until the barrier takes members, and returns the record that says so.
// full says that the previous attempt found no free slot.
func (sw *sharedWatch) admit(ctx context.Context, full bool) (view, error) {
	if err := sw.take(ctx, sw.admitting); err != nil {
		return view{}, err
	}
	sw.crowded.Store(full)
	defer func() {
		sw.crowded.Store(false)
		<-sw.admitting
	}()
	for {
		v, changed := sw.tracker.current()
		if full || v.rev == 0 || v.rec.terms != sw.id.terms || v.rec.Broken != nil {
			var err error
			if v, err = sw.store.read(ctx, countsOnly); err != nil {
				return view{}, err
			}
		}
		switch {
		case (v.rev == 0 || v.rec.terms != sw.id.terms || v.rec.Broken != nil) && v.present == 0:
			if _, err := sw.store.restart(ctx, &v); err != nil {
				return view{}, err
			}
			continue
		case v.rev == 0:
		case v.rec.terms != sw.id.terms:
			return view{}, &ConflictError{Name: sw.name, Theirs: v.rec.String(), Ours: sw.id.terms.String()}
		case v.rec.Broken != nil, v.rec.inside():
		case v.rec.Acting != nil: // a newcomer could neither take over the action nor let the barrier restart
		case full && v.present >= sw.id.terms.Parties:
		default:
			return v, nil
		}
		select {
		case <-changed:
		case <-sw.ctx.Done():
			return view{}, context.Cause(sw.ctx)
		case <-ctx.Done():
			return view{}, retry.Why(ctx)
		}
	}
}
