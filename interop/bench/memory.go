package main

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	equalPutsName = "puts300k"
	equalPuts     = 300_000
	// equalWorkTolerance is the share by which the sides' operations may differ before a report warns of it.
	equalWorkTolerance = 0.05
)

// putEqually makes the same puts on either side, however long they take, and notes the memory after them.
func putEqually(ctx context.Context, s *scaleRun) error {
	n := s.number(equalPuts)
	err := s.each(ctx, n, func(ctx context.Context, worker, i int) error {
		_, err := s.conn(worker).Put(ctx, scaleKey(i%writeKeys), payload)
		return err
	})
	if err != nil {
		return err
	}
	s.note("made", "puts", float64(n))
	if err := s.noteMemory(ctx, "after the puts"); err != nil {
		return err
	}
	_, each, err := s.cluster.Usage()
	if err != nil {
		return err
	}
	var anonymous []float64
	for _, u := range each {
		anonymous = append(anonymous, float64(u.RSS-u.FileRSS)/(1<<20))
	}
	s.note("resident without mapped files", "MB", median(anonymous))
	return nil
}

// writeMemory prints what the members held at the end of a pair. The windows have a fixed length, so the faster side
// has done more work by then, and has more history.
func (r *Report) writeMemory(w io.Writer) {
	var work []float64 // operations of each side
	for _, kind := range []harness.Kind{harness.Etcd, harness.Latchkey} {
		var resident, files, peak, settled, ops []float64
		for _, m := range r.Memory {
			if m.Kind != kind {
				continue
			}
			ops = append(ops, float64(m.AfterOps))
			for i := range m.RSS {
				resident = append(resident, float64(m.RSS[i])/(1<<20))
				files = append(files, float64(m.FileRSS[i])/(1<<20))
				peak = append(peak, float64(m.PeakRSS[i])/(1<<20))
				settled = append(settled, float64(m.Settled[i])/(1<<20))
			}
		}
		if len(resident) == 0 {
			continue
		}
		work = append(work, median(ops))
		fmt.Fprintf(w, "\nresident memory of a %s member after all scenarios: median %.0f MB (%.0f of files), most %.0f MB, peak %.0f MB; %v later %.0f MB; after %.0f measured operations",
			kind, median(resident), median(files), slices.Max(resident), slices.Max(peak), settleTime, median(settled), median(ops))
	}
	if len(work) > 1 && slices.Max(work) > (1+equalWorkTolerance)*slices.Min(work) {
		fmt.Fprintf(w, "\nthe sides have done unequal work, so do not compare their memory: -scenario %s does that", equalPutsName)
	}
	fmt.Fprintln(w)
}
