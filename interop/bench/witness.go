package main

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// witness is a client, with its defaults, that lives through a fault.
type witness interface {
	put(ctx context.Context, key string) error
	// watch calls told when events of a prefix have come, until ctx is done.
	watch(ctx context.Context, prefix string, told func())
	// lock takes a lock. release fails with errLockLost if it was not kept.
	lock(ctx context.Context, name string) (release func() error, err error)
	Close() error
}

var errLockLost = errors.New("the lock was lost")

// witnessTTL is the time to live of the official client's session, in seconds: our default.
const witnessTTL = 10

var witnesses = []struct {
	name string
	open func(*harness.Cluster) (witness, error)
}{
	{"official client", func(c *harness.Cluster) (witness, error) {
		cli, err := c.Client()
		return officialWitness{cli}, err
	}},
	{"latchkey client", func(c *harness.Cluster) (witness, error) {
		cli, err := client.New(client.Config{Endpoints: c.Endpoints()})
		return ourWitness{cli}, err
	}},
}

type officialWitness struct{ *clientv3.Client }

func (w officialWitness) put(ctx context.Context, key string) error {
	_, err := w.Put(ctx, key, payload)
	return err
}

func (w officialWitness) watch(ctx context.Context, prefix string, told func()) {
	for resp := range w.Watch(ctx, prefix, clientv3.WithPrefix()) {
		if len(resp.Events) > 0 {
			told()
		}
	}
}

func (w officialWitness) lock(ctx context.Context, name string) (func() error, error) {
	session, err := concurrency.NewSession(w.Client, concurrency.WithTTL(witnessTTL))
	if err != nil {
		return nil, err
	}
	m := concurrency.NewMutex(session, name)
	return func() error {
		owned, err := w.Txn(ctx).If(m.IsOwner()).Commit()
		if err == nil && !owned.Succeeded {
			return errLockLost
		}
		return errors.Join(err, session.Close())
	}, m.Lock(ctx)
}

type ourWitness struct{ *client.Client }

func (w ourWitness) put(ctx context.Context, key string) error {
	_, err := w.Put(ctx, key, []byte(payload))
	return err
}

func (w ourWitness) watch(ctx context.Context, prefix string, told func()) {
	for batch, err := range w.WatchBatches(ctx, prefix, client.Prefix()) {
		if err == nil && len(batch.Events) > 0 {
			told()
		}
	}
}

func (w ourWitness) lock(ctx context.Context, name string) (func() error, error) {
	held, err := lock.New(w.Client, name).Acquire(ctx)
	return func() error {
		if held.Context().Err() != nil {
			return errLockLost
		}
		return held.Release(ctx)
	}, err
}
