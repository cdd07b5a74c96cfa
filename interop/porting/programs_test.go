package porting

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// settings are what a replica is started with.
type settings struct {
	cluster *harness.Cluster
	name    string // of the lock or election
	id      string // of the replica, and its value in an election
	// work runs while the replica holds the lock or leads.
	work func(ctx context.Context, token fence.Token)
}

// program is one version of a service. It contends again and again, until ctx ends.
type program func(ctx context.Context, s settings) error

func etcdMutex(ctx context.Context, s settings) error {
	return withEtcdSession(s.cluster, func(session *concurrency.Session) error {
		mutex := concurrency.NewMutex(session, s.name)
		for {
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			own, err := session.Client().Get(ctx, mutex.Key())
			if err != nil {
				return err
			}
			if len(own.Kvs) == 0 {
				return errors.New("the mutex has lost its key")
			}
			s.work(ctx, fence.Token(own.Kvs[0].CreateRevision))
			if err := mutex.Unlock(ctx); err != nil {
				return err
			}
		}
	})
}

func portedMutex(ctx context.Context, s settings) error {
	c, err := newClient(s.cluster)
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		err := lock.New(c, s.name).Do(ctx, func(ctx context.Context, h *lock.Held) error {
			s.work(ctx, h.Token())
			return nil
		})
		if err != nil {
			return err
		}
	}
}

func etcdElection(ctx context.Context, s settings) error {
	return withEtcdSession(s.cluster, func(session *concurrency.Session) error {
		e := concurrency.NewElection(session, s.name)
		for {
			if err := e.Campaign(ctx, s.id); err != nil {
				return err
			}
			s.work(ctx, fence.Token(e.Rev()))
			if err := e.Resign(ctx); err != nil {
				return err
			}
		}
	})
}

func portedElection(ctx context.Context, s settings) error {
	c, err := newClient(s.cluster)
	if err != nil {
		return err
	}
	defer c.Close()
	e := election.New[string](c, s.name)
	return e.Run(ctx, s.id, func(ctx context.Context, l *election.Leadership[string]) error {
		s.work(ctx, l.Term())
		return nil
	})
}

func withEtcdSession(cluster *harness.Cluster, use func(*concurrency.Session) error) error {
	cli, err := cluster.Client()
	if err != nil {
		return err
	}
	defer cli.Close()
	session, err := concurrency.NewSession(cli)
	if err != nil {
		return err
	}
	defer session.Close()
	return use(session)
}

// newClient returns a client with the TTL of etcd's sessions, whose requests outlast a busy machine.
func newClient(cluster *harness.Cluster) (*client.Client, error) {
	return client.New(client.Config{Endpoints: cluster.Endpoints(), SessionTTL: time.Minute, RequestTimeout: time.Minute})
}
