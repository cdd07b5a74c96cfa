package checkpoint

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// largeSample returns a file with three levels, runs and overflow pages, whose pages are not in the order of their rows.
// It has more batches than all decoders can hold.
func largeSample(t *testing.T) (data []byte, l layout, digest [32]byte) {
	t.Helper()
	s := withSmallPages(t, create(t, 1))
	m := reload(t, s, 0)
	fill(t, s, m, "dropped", 1000, 1000)
	fill(t, s, m, "large", 2*readersMax*decodeAhead, decodeBatchBytes/2)
	drop(m, "dropped")
	overwrite(m, runLeast)
	require.NoError(t, s.Save(m.TakeChanges(), nil))
	fill(t, s, m, "small", 2000, 500)
	digest = m.Digest()
	require.NoError(t, s.Close())
	data, err := os.ReadFile(s.path)
	require.NoError(t, err)
	l, _ = readLayout(data)
	return data[:l.size()], l, digest
}

// observedFile calls before ahead of each read, which fails with its error.
type observedFile struct {
	data   []byte
	before func(offset int64, n int) error
}

func (f observedFile) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.before(offset, len(p)); err != nil {
		return 0, err
	}
	return bytes.NewReader(f.data).ReadAt(p, offset)
}

// requireScanEqualsWalk reports whether both refuse the file. If they accept it, they must have seen the same rows.
func requireScanEqualsWalk(t *testing.T, data []byte, l layout, goroutines int) (refused bool) {
	t.Helper()
	want := newCensus()
	wantBuckets, walkErr := walk(bytes.NewReader(data), l, nil, want.addRow)
	got, buckets, err := scanner{goroutines: goroutines, log: silent}.count(bytes.NewReader(data), l)
	if walkErr != nil {
		require.ErrorIs(t, err, ErrDamaged, "the walk has found: %v", walkErr)
		return true
	}
	require.NoError(t, err)
	require.Equal(t, wantBuckets, buckets)
	require.Equal(t, want, got)
	return false
}

func TestScanRefusesWhatAWalkRefuses(t *testing.T) {
	data, l, _ := largeSample(t)
	o, err := readOutline(bytes.NewReader(data), l, ignoreRow)
	require.NoError(t, err)
	var branches, leaves []int // their offsets
	for _, leaf := range o.leaves {
		leaves = append(leaves, int(leaf.id)*l.pageBytes)
	}
	for offset := 0; offset < len(data); offset += l.pageBytes {
		if binary.NativeEndian.Uint16(data[offset+8:]) == branchFlag {
			branches = append(branches, offset)
		}
	}
	require.False(t, requireScanEqualsWalk(t, data, l, readersMax))
	r := rand.New(rand.NewPCG(3, 4))
	flips := testrun.Size(60, 300, 3000)
	refused := 0
	for i := range flips {
		pages := [][]int{branches, leaves}[i%2]
		at := pages[r.IntN(len(pages))] + r.IntN(pageHeaderBytes+4*elementBytes)
		bit := byte(1) << r.IntN(8)
		data[at] ^= bit
		if requireScanEqualsWalk(t, data, l, 1+r.IntN(readersMax)) {
			refused++
		}
		data[at] ^= bit
	}
	require.Greater(t, refused, flips/4)
}

// Only the branch pages show that a leaf's keys are in the wrong place: the checksum does not depend on the order.
func TestScanRefusesSwappedLeaves(t *testing.T) {
	data, l, _ := largeSample(t)
	o, err := readOutline(bytes.NewReader(data), l, ignoreRow)
	require.NoError(t, err)
	withoutID := func(of leaf) []byte { return data[int(of.id)*l.pageBytes:][8:l.pageBytes] }
	a := withoutID(o.leaves[len(o.leaves)-1])
	b := withoutID(o.leaves[len(o.leaves)-2])
	first := bytes.Clone(a)
	copy(a, b)
	copy(b, first)
	_, err = parallelScanner(silent).verifyRows(bytes.NewReader(data), l)
	require.ErrorContains(t, err, "key out of order")
}

func TestScanReadsTheFileOnceAndInOrder(t *testing.T) {
	data, l, _ := largeSample(t)
	var offsets []int64
	total := 0
	f := observedFile{data, func(offset int64, n int) error {
		total += n
		if n == readAheadBytes {
			offsets = append(offsets, offset)
		}
		return nil
	}}
	_, err := backgroundScanner.verifyRows(f, l)
	require.NoError(t, err)
	require.Greater(t, len(offsets), len(data)/readAheadBytes/2)
	require.True(t, slices.IsSorted(offsets))
	require.Less(t, total, len(data)*5/4)
}

func TestForwardReaderAtTheEndOfAFile(t *testing.T) {
	data := bytes.Repeat([]byte("abc"), readAheadBytes)[1:]
	r := newForwardReader(bytes.NewReader(data))
	p := make([]byte, len(data))
	n, err := r.ReadAt(p, 5)
	require.ErrorIs(t, err, io.EOF)
	require.Equal(t, data[5:], p[:n])
}

func TestConcurrentDecodersLoadTheSameState(t *testing.T) {
	data, _, want := largeSample(t)
	require.Equal(t, want, digestOf(t, image(t, data)))
}

// A member that installs a snapshot has most values already, so what is decoded ahead is additional memory. The many small
// leaves of the sample put all large values into one section.
func TestDecodersStayOnlyAFewBatchesAhead(t *testing.T) {
	data, l, _ := largeSample(t)
	bubble.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		f := observedFile{data, func(_ int64, n int) error {
			ahead.Add(int64(n))
			return nil
		}}
		var most int64
		require.NoError(t, decodeVersions(f, l, silent, func(v state.Fields) error {
			synctest.Wait()
			most = max(most, ahead.Add(-int64(len(v.Value))))
			return nil
		}))
		require.Less(t, most, int64(len(data)/2))
	})
}

// The bubble fails the test if a decoder stays blocked.
func TestFailedLoadStopsItsDecoders(t *testing.T) {
	data, l, _ := largeSample(t)
	failure := &os.PathError{Op: "read", Path: "db", Err: errors.New("input/output error")}
	bubble.Test(t, func(t *testing.T) {
		added := 0
		err := decodeVersions(bytes.NewReader(data), l, silent, func(state.Fields) error {
			added++
			if added == 10 {
				return failure
			}
			return nil
		})
		require.ErrorIs(t, err, failure)
		require.Equal(t, 10, added)

		middle := int64(len(data) / 2)
		badSector := observedFile{data, func(offset int64, n int) error {
			if offset <= middle && middle < offset+int64(n) {
				return failure
			}
			return nil
		}}
		require.ErrorIs(t, decodeVersions(badSector, l, silent, func(state.Fields) error { return nil }), failure)
		_, err = parallelScanner(silent).verifyRows(badSector, l)
		require.ErrorIs(t, err, failure)
		require.NotErrorIs(t, err, ErrDamaged, "a backup would quarantine the member")
	})
}

func TestOnlyALongStartLogsItsProgress(t *testing.T) {
	data, l, _ := largeSample(t)
	bubble.Test(t, func(t *testing.T) {
		start := func(wholeFile time.Duration) *logtest.Recorder {
			f := observedFile{data, func(_ int64, n int) error {
				bubble.Sleep(wholeFile * time.Duration(n) / time.Duration(len(data)))
				return nil
			}}
			recorder := new(logtest.Recorder)
			log := recorder.Logger(slog.LevelInfo)
			_, err := parallelScanner(log).verifyRows(f, l)
			require.NoError(t, err)
			require.NoError(t, decodeVersions(f, l, log, func(state.Fields) error { return nil }))
			return recorder
		}
		require.Empty(t, start(progressInterval/2).String())
		slow := start(10 * progressInterval)
		for _, phrase := range []string{`"verifying the checkpoint" percent=`, `"loading the checkpoint" percent=`} {
			require.NotEmpty(t, slow.Lines(phrase))
			require.LessOrEqual(t, len(slow.Lines(phrase)), 10)
		}
	})
}
