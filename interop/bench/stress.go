package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// The group "stress", and the soak: what a cluster does near its limits and over time.

const (
	expiringLeases = 100_000
	expiringRate   = 2000 // leases with a key that both sides make in a second, at least
	// A follower that has missed so many writes gets them from the log on both sides, and
	// so many in a snapshot.
	missedFew  = 2000
	missedMany = 120_000
	soakFor    = 30 * time.Minute
	soakParts  = 6
	soakRate   = 3000 // calls a second, which both sides keep up with
)

// sweepRates notes the latency of puts at parts of the most that this cluster takes.
func sweepRates(ctx context.Context, s *scaleRun) error {
	full, err := runPut(ctx, s.env)
	if err != nil {
		return err
	}
	s.note("most puts", "/s", full.Rate())
	for _, percent := range []int{10, 30, 50, 70, 90} {
		s.rate = max(1, int(full.Rate())*percent/100)
		r, err := runPut(ctx, s.env)
		if err != nil {
			return err
		}
		for _, p := range []float64{50, 99, 99.9} {
			s.note(fmt.Sprintf("at %d %% of that, p%g", percent, p), "ms", r.latency.quantile(p/100).Seconds()*1e3)
		}
	}
	return nil
}

// beside notes how long work takes, and the longest gap of a 1 kHz writer meanwhile.
func (s *scaleRun) beside(ctx context.Context, what string, work func() error) error {
	w := &writer{client: officialWitness{s.conn(0)}}
	defer background(ctx, w.run)()
	start := time.Now()
	w.answers.mark()
	if err := work(); err != nil {
		return err
	}
	w.answers.mark()
	s.note(what, "s", time.Since(start).Seconds())
	s.note(what+", longest gap of a writer", "ms", w.answers.longestGap(start).Seconds()*1e3)
	return nil
}

// expireLeases lets leases with a key each end within one second.
func expireLeases(ctx context.Context, s *scaleRun) error {
	n := s.number(expiringLeases)
	end := time.Now().Add(time.Duration(n/expiringRate)*time.Second + settleTime)
	err := s.each(ctx, n, func(ctx context.Context, worker, i int) error {
		ttl := int64(time.Until(end)/time.Second) + 1
		if ttl < 2 {
			return errors.New("the leases are made too slowly to end together")
		}
		granted, err := s.conn(worker).Grant(ctx, ttl)
		if err == nil {
			_, err = s.conn(worker).Put(ctx, scaleKey(i), "", clientv3.WithLease(granted.ID))
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := wait(ctx, time.Until(end)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, restartDeadline)
	defer cancel()
	return s.beside(ctx, "until the last key is gone", func() error {
		for {
			left, err := s.conn(0).Get(ctx, scalePrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err != nil || left.Count == 0 {
				return err
			}
			if err := wait(ctx, steadyGap); err != nil {
				return err
			}
		}
	})
}

// rejoinFollower kills a follower, writes without it, and starts it again.
func rejoinFollower(ctx context.Context, s *scaleRun) error {
	for _, missed := range []int{s.number(missedFew), s.number(missedMany)} {
		leader, err := s.cluster.Leader(ctx)
		if err != nil {
			return err
		}
		m := s.cluster.Members[(leader+1)%len(s.cluster.Members)]
		if err := errors.Join(m.Kill(), wait(ctx, steadyGap)); err != nil { // the clients notice
			return err
		}
		err = s.each(ctx, missed, func(ctx context.Context, worker, i int) error {
			_, err := s.conn(worker).Put(ctx, scaleKey(i), payload)
			return err
		})
		if err != nil {
			return err
		}
		err = s.beside(ctx, fmt.Sprintf("back after %d writes", missed), func() error { return s.bringBack(ctx, m, missed) })
		if err != nil {
			return err
		}
	}
	return nil
}

// soak reads and writes at a fixed rate, compacts, and notes after each part what could grow.
func soak(ctx context.Context, s *scaleRun) error {
	s.rate, s.duration = soakRate, time.Duration(s.number(int(soakFor/soakParts/time.Second)))*time.Second
	for part := 1; part <= soakParts; part++ {
		when := fmt.Sprintf("after %v: ", time.Duration(part)*s.duration)
		r, err := runMixed(1, 1)(ctx, s.env)
		if err != nil {
			return err
		}
		s.note(when+"p50", "ms", r.P50.Seconds()*1e3)
		s.note(when+"p99", "ms", r.P99.Seconds()*1e3)
		s.note(when+"servers' CPU time per call", "us", microsPerOp(r))
		// The client's work is the same in every part, so a change here is a change of the machine.
		s.note(when+"client's CPU time per call", "us", r.perOp(r.ClientCPU).Seconds()*1e6)
		s.note(when+"failed", "calls", float64(r.Errors))
		if err := s.noteHoldings(ctx, when, s.cluster.Members[0]); err != nil {
			return err
		}
		err = s.beside(ctx, when+"compaction", func() error {
			put, err := s.conn(0).Put(ctx, writeKey(), payload)
			if err == nil {
				_, err = s.conn(0).Compact(ctx, put.Header.Revision, clientv3.WithCompactPhysical())
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *scaleRun) noteHoldings(ctx context.Context, when string, m *harness.Member) error {
	var resident, files, goroutines float64
	wanted := metrics{"process_resident_memory_bytes": &resident, "process_open_fds": &files, "go_goroutines": &goroutines}
	if err := get(ctx, m.ClientURL+"/metrics", wanted.parse); err != nil {
		return err
	}
	var disk int64
	err := filepath.Walk(m.DataDir, func(_ string, file fs.FileInfo, err error) error {
		switch {
		case err == nil:
			disk += file.Size()
		case !os.IsNotExist(err): // segments of the log come and go
			return err
		}
		return nil
	})
	s.note(when+"resident", "MB", resident/(1<<20))
	s.note(when+"open", "files", files)
	s.note(when+"running", "goroutines", goroutines)
	s.note(when+"on disk", "MB", float64(disk)/(1<<20))
	return err
}
