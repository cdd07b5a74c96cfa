package lock

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// editTries bounds the attempts to write a key that others write all the time.
const editTries = 32

// RequestRelease asks the holders of a lock, read-write lock or semaphore to release it; see [Held.ReleaseRequested].
// It does not wait, and a holder may ignore it. The latest request is visible in [Contender.Request]. It is a request.
//
// Errors include [ErrNotHeld], [ErrUnreachable] if all holders are etcd's clients, [ErrName], [ErrConflict], and
// [client.ErrUncertain] if a holder may have received the request.
func RequestRelease(ctx context.Context, c *client.Client, name string, r Request) error {
	ctx, cancel := retry.Bounded(ctx, c)
	defer cancel()
	if r.By == "" {
		r.By = defaultOwner()
	}
	r.By, r.Reason = layout.TruncateText(r.By, ownerBytesMax), layout.TruncateText(r.Reason, ownerBytesMax)
	err := ErrNotHeld
	for range editTries {
		info, ierr := Inspect(ctx, c, name)
		if ierr != nil {
			return ierr
		}
		if len(info.Holders) == 0 {
			break
		}
		// If the holders leave meanwhile, the request is for the next ones.
		// But not if they may have received it, and left because of it.
		err = askAll(ctx, c, info, r)
		if errors.Is(err, client.ErrUncertain) || !errors.Is(err, client.ErrConflict) && !errors.Is(err, ErrNotHeld) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("request the release of lock %q: %w", name, err)
	}
	return nil
}

// askAll asks all holders, and returns an error if none of them was.
func askAll(ctx context.Context, c *client.Client, info Info, r Request) error {
	var errs []error
	for _, h := range info.Holders {
		if err := ask(ctx, c, info.Name, h, r); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) < len(info.Holders) {
		return nil
	}
	return errs[0]
}

func ask(ctx context.Context, c *client.Client, name string, of Contender, r Request) error {
	if ofRW(name, of.Key) {
		return askRW(ctx, c, name, of, r)
	}
	return edit(ctx, c, of, "request", r)
}

// find returns the key of the contender with the token.
func find(ctx context.Context, c *client.Client, name string, t fence.Token) (client.KV, error) {
	if err := layout.CheckLockName(ErrName, name); err != nil {
		return client.KV{}, err
	}
	if t == 0 { // as a filter, it would match every key
		return client.KV{}, ErrNotHeld
	}
	rev := client.Revision(t)
	res, err := c.Get(ctx, name+"/", client.Prefix(), client.MinCreateRevision(rev), client.MaxCreateRevision(rev))
	if err != nil {
		return client.KV{}, err
	}
	for _, kv := range res.KVs {
		switch k, recipe := leasedkey.Judge(name+"/", kv); {
		case k == leasedkey.Contender, recipe == layout.Semaphore:
			return kv, nil
		case recipe == layout.RWLock:
			if _, ok, err := NewRW(c, name).rwKeyOf(kv); ok || err != nil {
				return kv, err
			}
		case k != leasedkey.Nested:
			return client.KV{}, &ConflictError{Name: name, Key: kv.Key, Recipe: recipe}
		}
	}
	return client.KV{}, ErrNotHeld
}

// edit sets a field of the record in a contender's key.
func edit(ctx context.Context, c *client.Client, of Contender, field string, v any) error {
	return putOnce(ctx, c, of, of.Key, client.KeepLease(), func(old []byte) ([]byte, error) { return edited(old, field, v) })
}

// putOnce changes the value of a key that is addressed to a contender, while that exists. It repeats the write only on
// condition that the key is unchanged, so the contender sees it once. client.ErrConflict means that another client
// wrote the key meanwhile, and ErrNotHeld that the contender is gone.
func putOnce(
	ctx context.Context, c *client.Client, of Contender, key string, lease client.PutOption, change func(old []byte) ([]byte, error),
) error {
	exists := client.CreateRevision(of.Key).Equal(client.Revision(of.Token))
	var old client.KV
	err := retry.Do(ctx, func() error {
		res, err := c.Txn().If(exists).Then(client.OpGet(key)).Commit(ctx)
		switch {
		case err != nil:
			return err
		case !res.Succeeded:
			return ErrNotHeld
		case len(res.Results[0].Get.KVs) > 0:
			old = res.Results[0].Get.KVs[0]
		}
		return nil
	})
	if err != nil {
		return err
	}
	value, err := change(old.Value)
	if err != nil {
		return err
	}
	return retry.Do(ctx, func() error {
		res, err := c.Txn().
			If(exists, client.ModRevision(key).Equal(old.ModRevision)).
			Then(client.OpPut(key, value, lease)).
			Else(client.OpTxn([]client.Compare{exists}, []client.Op{client.OpGet(key)}, nil)).
			Commit(client.WithReserve(ctx))
		if err != nil || res.Succeeded {
			return err
		}
		now := res.Results[0].Txn
		if !now.Succeeded {
			return ErrNotHeld
		}
		if kvs := now.Results[0].Get.KVs; len(kvs) == 0 || !bytes.Equal(kvs[0].Value, value) {
			return client.ErrConflict
		}
		return nil
	})
}
