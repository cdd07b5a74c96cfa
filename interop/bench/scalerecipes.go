package main

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// These scenarios of scale use this project's client on both sides.

const (
	scaleJobs      = 400_000
	scaleSessions  = 10_000
	sessionClients = 100
)

// fillJobs enqueues single jobs that no worker takes.
func fillJobs(ctx context.Context, s *scaleRun) error {
	if err := s.open(true); err != nil {
		return err
	}
	q, err := queue.Open[[]byte](ctx, s.client(0), "backlog", queue.WithCodec[[]byte](rawCodec{}))
	if err != nil {
		return err
	}
	err = s.each(ctx, s.number(scaleJobs), func(ctx context.Context, _, _ int) error {
		_, err := q.Enqueue(ctx, []byte(payload))
		return err
	})
	if err != nil {
		return err
	}
	return s.noteMemory(ctx, "with the jobs")
}

// renewSessions measures the CPU time of idle sessions with the default TTL. All must survive.
func renewSessions(ctx context.Context, s *scaleRun) error {
	for range sessionClients {
		if err := s.open(true); err != nil {
			return err
		}
	}
	sessions := make([]*client.Session, s.number(scaleSessions))
	err := s.each(ctx, len(sessions), func(ctx context.Context, _, i int) (err error) {
		sessions[i], err = s.client(i).NewSession(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if err := s.noteBusiest(ctx); err != nil {
		return err
	}
	for _, session := range sessions {
		if err := session.Err(); err != nil {
			return err
		}
	}
	return nil
}

// noteBusiest notes the most CPU time that a member takes during one window.
func (s *scaleRun) noteBusiest(ctx context.Context) error {
	_, before, err := s.cluster.Usage()
	if err != nil {
		return err
	}
	if err := wait(ctx, s.duration); err != nil {
		return err
	}
	_, after, err := s.cluster.Usage()
	if err != nil {
		return err
	}
	var most time.Duration
	for i := range after {
		most = max(most, after[i].CPU-before[i].CPU)
	}
	s.note("CPU of the busiest member", "cores", most.Seconds()/s.duration.Seconds())
	return nil
}
