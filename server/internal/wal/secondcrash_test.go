package wal_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// crashed is what the end of a process leaves: a disk with its page cache, and the logs that may be found there.
type crashed struct {
	disk     *disktest.Mem
	driver   driver
	schedule string
}

// fork returns an independent copy, with one more event in its schedule.
func (c *crashed) fork(rng *rand.Rand, event string) *crashed {
	next := &crashed{disk: c.disk.Clone(rng.Uint64()), driver: c.driver, schedule: c.schedule + "; " + event}
	next.driver.config.FS = next.disk
	next.driver.states = slices.Clone(c.driver.states)
	return next
}

func (c *crashed) cutPower(rng *rand.Rand) *crashed {
	next := c.fork(rng, "power cut")
	next.disk.Crash()
	return next
}

// killPoints runs f, and returns what a kill would have left before each change of the disk, and at the end.
func (c *crashed) killPoints(rng *rand.Rand, f func()) (points []*crashed) {
	reading := []disktest.OpKind{disktest.OpList, disktest.OpOpen, disktest.OpSize, disktest.OpRead, disktest.OpClose}
	c.disk.SetFault(func(op disktest.Op) error {
		if !slices.Contains(reading, op.Kind) {
			points = append(points, c.fork(rng, fmt.Sprintf("killed before operation %d, %s %s", op.N, op.Kind, op.Name)))
		}
		return nil
	})
	f()
	c.disk.SetFault(nil)
	return append(points, c.fork(rng, "killed at the end"))
}

// open recovers the log. All that it finds counts as acknowledged from then on, since a member tells its peers of it.
func (c *crashed) open(t *testing.T) {
	_, rec, err := wal.Open(c.driver.config)
	if errors.Is(err, wal.ErrNotFound) && !c.driver.created {
		return
	}
	require.NoError(t, err, c.schedule)
	c.driver.created = true
	require.NoError(t, c.driver.check(rec), c.schedule)
}

// Each of the two crashes is a kill, which keeps the page cache, or a power cut. A last power cut shows whether all that
// a complete recovery has returned was durable.
func TestEveryCrashOfRecoveryAfterEveryCrash(t *testing.T) {
	schedules := 0
	for seed := range fewer(24) {
		rng := rand.New(rand.NewPCG(seed, 0))
		m := disktest.NewMem(seed)
		start := &crashed{disk: m, driver: *newDriver(m, seed), schedule: fmt.Sprint("seed ", seed)}
		run := func() { require.NoError(t, start.driver.run(crashSteps)) }
		for _, killed := range start.killPoints(rng, run) {
			schedules += crashRecovery(t, rng, killed.cutPower(rng))
			schedules += crashRecovery(t, rng, killed)
		}
	}
	t.Logf("%d schedules", schedules)
	require.Greater(t, schedules, 1000)
}

func crashRecovery(t *testing.T, rng *rand.Rand, first *crashed) (schedules int) {
	for _, killed := range first.killPoints(rng, func() { first.open(t) }) {
		for _, second := range []*crashed{killed.cutPower(rng), killed} {
			second.open(t)
			second.cutPower(rng).open(t)
			schedules++
		}
	}
	return schedules
}
