package main

import (
	"context"
	"runtime"
	runtimemetrics "runtime/metrics"
	"time"
)

const heapInterval = 250 * time.Millisecond

// liveHeap collects the garbage of this process, and returns the bytes that remain.
func liveHeap() float64 {
	runtime.GC()
	samples := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}}
	runtimemetrics.Read(samples)
	return float64(samples[0].Value.Uint64())
}

// noteHeapGrowth runs f, and notes by how much the live heap of this process grew meanwhile.
func (s *scaleRun) noteHeapGrowth(ctx context.Context, whose string, f func(context.Context) error) error {
	runtime.GC() // a sync.Pool takes two collections to empty
	before := liveHeap()
	var peak float64
	sample := func(ctx context.Context) error {
		for wait(ctx, heapInterval) == nil {
			peak = max(peak, liveHeap())
		}
		peak = max(peak, liveHeap())
		return nil
	}
	if err := beside(ctx, sample, f); err != nil {
		return err
	}
	s.note("peak growth of "+whose+" live heap", "MB", (peak-before)/(1<<20))
	return nil
}
