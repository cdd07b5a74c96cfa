package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/crowd"
)

const (
	// groupFactor is the ratio of a workload's two sizes.
	groupFactor = 10
	// apartShare divides the sizes of a workload that is known to grow faster with a client for each caller.
	apartShare = 5
	// groupTTL lets thousands of sessions survive on a busy machine, and keeps their renewals out of the counts.
	groupTTL = 10 * time.Minute
)

// groupCost is what one run of a workload has cost.
type groupCost struct {
	bytes, requests int64
	cpu             time.Duration // of the members and this process
}

// measureGroups runs each workload at two sizes. apart gives each caller its own client.
func measureGroups(apart bool) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) error {
		for i, w := range crowd.Workloads {
			if err := s.noteGrowth(ctx, w, fmt.Sprint("groups/", i), apart); err != nil {
				return err
			}
		}
		return nil
	}
}

func (s *scaleRun) noteGrowth(ctx context.Context, w crowd.Workload, name string, apart bool) error {
	size := w.Size
	if apart && w.LimitedApart {
		size /= apartShare
	}
	size = max(4, s.number(size))
	var costs []groupCost
	for _, n := range []int{size, groupFactor * size} {
		cost, err := s.runGroup(ctx, w, crowd.Setup{Name: fmt.Sprintf("%s-%d", name, n), Size: n, Apart: apart})
		if err != nil {
			return err
		}
		label := fmt.Sprintf("%s, %d: ", w.Name, n)
		s.note(label+"received", "MB", float64(cost.bytes)/1e6)
		s.note(label+"requests", "", float64(cost.requests))
		s.note(label+"CPU time", "s", cost.cpu.Seconds())
		costs = append(costs, cost)
	}
	s.note(w.Name+": growth of the bytes", "times", float64(costs[1].bytes)/float64(costs[0].bytes))
	return nil
}

func (s *scaleRun) runGroup(ctx context.Context, w crowd.Workload, setup crowd.Setup) (groupCost, error) {
	var requests atomic.Int64
	count := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		requests.Add(1)
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	setup.Config = client.Config{
		Endpoints: s.cluster.Endpoints(), SessionTTL: groupTTL, RequestTimeout: time.Minute,
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)},
	}
	before, err := s.totalCPU()
	if err != nil {
		return groupCost{}, err
	}
	received, err := w.Run(ctx, setup)
	if err != nil {
		return groupCost{}, err
	}
	after, err := s.totalCPU()
	return groupCost{bytes: received, requests: requests.Load(), cpu: after - before}, err
}

// totalCPU returns the CPU time of the members and this process so far.
func (s *scaleRun) totalCPU() (time.Duration, error) {
	members, _, err := s.cluster.Usage()
	return members.CPU + ownCPU(), err
}
