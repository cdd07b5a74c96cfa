package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// The group "shapes": other kinds of load than one small call after the other, with
// the official client on both sides.

const (
	txnPuts       = 8
	leasesAStream = 250
	rangeBytes    = 10 << 20
	rangeKeys     = 1000
)

func runTxnPut(ctx context.Context, e *env) (*Run, error) {
	return e.closedLoop(ctx, func(ctx context.Context, worker int) error {
		ops := make([]clientv3.Op, txnPuts)
		for i := range ops {
			ops[i] = clientv3.OpPut(fmt.Sprint(ownKey(worker), "/", i), payload)
		}
		_, err := e.conn(worker).Txn(ctx).Then(ops...).Commit()
		return err
	})
}

// runMixed reads and writes the same keys, in this proportion.
func runMixed(reads, writes int) runner {
	return func(ctx context.Context, e *env) (*Run, error) {
		return e.closedLoop(ctx, func(ctx context.Context, worker int) error {
			op := clientv3.OpGet(writeKey())
			if rand.IntN(reads+writes) >= reads {
				op = clientv3.OpPut(writeKey(), payload)
			}
			_, err := e.conn(worker).Do(ctx, op)
			return err
		})
	}
}

func runSTM(ctx context.Context, e *env) (*Run, error) {
	return e.closedLoop(ctx, func(ctx context.Context, worker int) error {
		key := writeKey()
		_, err := concurrency.NewSTM(e.conn(worker), func(s concurrency.STM) error {
			s.Get(key)
			s.Put(key, payload)
			return nil
		}, concurrency.WithAbortContext(ctx))
		return err
	})
}

// runRenewals has each worker renew its leases all at once, over and over.
func runRenewals(ctx context.Context, e *env) (*Run, error) {
	ids := make([][]int64, e.workers)
	for i := range e.workers * leasesAStream {
		granted, err := e.conn(i).Grant(ctx, scaleLeaseTTL) // they must not end in another scenario's window
		if err != nil {
			return nil, err
		}
		ids[i%e.workers] = append(ids[i%e.workers], int64(granted.ID))
	}
	return e.loop(ctx, func(ctx context.Context, worker int, done count) error {
		return renewAll(ctx, e.conn(worker), ids[worker], done)
	})
}

func renewAll(ctx context.Context, c *clientv3.Client, ids []int64, done count) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := time.Now()
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			return err
		}
	}
	for _, id := range ids {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		if r.ID != id || r.TTL <= 0 {
			return fmt.Errorf("the renewal of %x is answered with %v", id, r)
		}
		done(time.Since(start))
	}
	return nil
}

func runLargeRange(ctx context.Context, e *env) (*Run, error) {
	const prefix = "bench/range/"
	value := strings.Repeat("v", rangeBytes/rangeKeys)
	for i := range rangeKeys {
		if _, err := e.conn(0).Put(ctx, fmt.Sprint(prefix, i), value); err != nil {
			return nil, err
		}
	}
	return e.closedLoop(ctx, func(ctx context.Context, worker int) error {
		got, err := e.conn(worker).Get(ctx, prefix, clientv3.WithPrefix())
		if err == nil && len(got.Kvs) != rangeKeys {
			return errors.New("a preloaded key is absent")
		}
		return err
	})
}

// runOverload is runPut beside a session of the shortest time to live, and tells
// what became of it.
func runOverload(ctx context.Context, e *env) (*Run, error) {
	session, err := concurrency.NewSession(e.conn(0), concurrency.WithTTL(2))
	if err != nil {
		return nil, err
	}
	r, err := runPut(ctx, e)
	if lost := session.Close(); lost != nil && err == nil {
		r.Note = fmt.Sprint("a session of 2 s did not survive: ", lost)
	}
	return r, err
}
