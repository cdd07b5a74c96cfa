package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestLargeRunsOnlyByName(t *testing.T) {
	o, err := parse(nil)
	require.NoError(t, err)
	require.Empty(t, o.sizes)
	o, err = parse([]string{"-scenario=large", "-size=4096,400"})
	require.NoError(t, err)
	require.Equal(t, []int64{400 * mib, 4 * gib}, o.sizes)
	for _, size := range []string{"", "0", "-1", "4G", "99999999999999"} {
		_, err = parse([]string{"-scenario=large", "-size=" + size})
		require.ErrorContains(t, err, "-size", size)
	}
	for _, o.value = range []int{-1, 0, smallValueBytes - 1, largeValueBytes + 1} {
		require.ErrorContains(t, checkLarge(o), "-value")
	}
	o.members = 2
	require.ErrorContains(t, checkLarge(o), "-members 2")
}

func TestCheckFit(t *testing.T) {
	free := resources{memory: 22 * gib, disk: 40 * gib}
	require.NoError(t, checkFit(4*gib, 3, free))
	require.NoError(t, checkFit(8448*mib, 1, free))
	require.ErrorContains(t, checkFit(8448*mib, 3, resources{memory: 22 * gib, disk: 500 * gib}), "39552 MiB of memory (22528 are free)")
	require.ErrorContains(t, checkFit(4*gib, 3, resources{memory: 22 * gib, disk: gib}), "33792 MiB of disk (1024 are free)")
}

func TestFreeMemory(t *testing.T) {
	for _, c := range []struct {
		name  string
		files map[string]string
		want  int64
	}{
		{"no control groups", nil, 8192},
		{"version 2, limit of an ancestor", map[string]string{
			"proc/self/cgroup":             "0::/a/b\n",
			"sys/fs/cgroup/a/b/memory.max": "max\n",
			"sys/fs/cgroup/a/memory.max":   "5000\n",
			"sys/fs/cgroup/a/memory.stat":  "anon_thp 7\nanon 1000\nfile 3000\n",
		}, 4000},
		{"version 1, with the host's path", map[string]string{
			"proc/self/cgroup":                           "5:cpu:/\n4:memory:/docker/1\n0::/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "3000\n",
			"sys/fs/cgroup/memory/memory.stat":           "rss 1\ntotal_rss 500\n",
		}, 2500},
		{"limit above the machine's", map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "99999\n"}, 8192},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemFree:   1 kB\nMemAvailable:   8 kB\n")}}
		for name, text := range c.files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		free, err := freeMemory(root)
		require.NoError(t, err, c.name)
		require.Equal(t, c.want, free, c.name)
	}
	_, err := freeMemory(fstest.MapFS{})
	require.Error(t, err)
}

func TestWritesKeepTheirRate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		stop := startWrites(t.Context(), func(ctx context.Context, _ string) error { return wait(ctx, 300*time.Millisecond) })
		time.Sleep(5*time.Second - time.Millisecond)
		seen := stop()
		require.InEpsilon(t, 10*mib, seen.Count*largeValueBytes, 0.01)
		require.Equal(t, 300*time.Millisecond, seen.LongestWait)
		require.Zero(t, seen.Failed)
	})
}

func TestRefusedWritesCountAsWaiting(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		stop := startWrites(t.Context(), func(context.Context, string) error { return errors.New("refused") })
		time.Sleep(3 * time.Second)
		seen := stop()
		require.Equal(t, largeWriters, seen.Failed)
		require.Equal(t, 3*time.Second+writeTimeout, seen.LongestWait)
	})
}

func TestCompareHashes(t *testing.T) {
	require.NoError(t, compareHashes([]*clientv3.HashKVResponse{{Hash: 1}, {Hash: 1}}))
	require.ErrorContains(t, compareHashes([]*clientv3.HashKVResponse{{Hash: 1}, {Hash: 1}, {Hash: 2}}), "differ: 1 and 2")
	require.ErrorIs(t, compareHashes([]*clientv3.HashKVResponse{{Hash: 1}, {Hash: 2, CompactRevision: 5}}), errNotComparable)
}

func TestStepViolations(t *testing.T) {
	s := Step{Name: "s", Writes: Writes{LongestWait: time.Second}, Snapshots: 1}
	require.Empty(t, s.violations())
	require.NotContains(t, s.row(), "kept", "the lock was not checked")

	s.Writes.LongestWait = time.Minute
	s.Lock = Lock{RenewalGap: time.Minute, Elections: 1}
	require.Equal(t, []string{"s lost the lock", "s had an election", "s made a write wait 60000ms"}, s.violations())
	s.Outage = true
	require.Empty(t, s.violations())

	s.Lock = Lock{Gone: true, Elections: 2}
	s.Snapshots = 2
	s.Error = "broken"
	require.Equal(t, []string{"s failed", "s lost the lock", "s had an election", "s needed 2 snapshots"}, s.violations())
}

func TestLargeReportJudgesGrowthAndMissingSteps(t *testing.T) {
	run := func(size, cost int64) *Large {
		l := &Large{Kind: harness.Latchkey, Members: 3, Size: size}
		for _, s := range largeSteps(l.Members) {
			l.Steps = append(l.Steps, Step{Name: s.name, Took: time.Duration(cost) * time.Second, Peak: Peak{Resident: cost}})
		}
		return l
	}
	larger := run(10*mib, 12)
	r := &Report{Large: []*Large{run(mib, 1), larger}}
	var out strings.Builder
	r.writeLarge(&out)
	require.Equal(t, 3, strings.Count(out.String(), "): HELD\n"), out.String())

	larger.Steps[0].Took += time.Second
	larger.Steps[1].Peak.Resident++
	larger.Steps = larger.Steps[:len(larger.Steps)-1]
	r.writeLarge(&out)
	require.Contains(t, out.String(), "NOT HELD: replace was not run\n")
	require.Contains(t, out.String(), "NOT HELD: time of fill; memory of restart; replace cannot be compared\n")
}
