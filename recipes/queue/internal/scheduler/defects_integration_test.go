//go:build integration

package scheduler

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Each defect that is planted is found within the seeds that TestModel runs.
func TestModelFindsDefects(t *testing.T) {
	t.Parallel()
	skip := map[defect]int64{blindEnqueue: 686, unannouncedCrash: 94} // seeds that are tried last, because they do not find it
	for name, planted := range map[string]defect{
		"ends without comparing the item":    blindEnd,
		"marks without looking":              blindMark,
		"enqueues below the mark":            blindEnqueue,
		"claims without comparing the token": blindClaim,
		"crashes are not counted":            uncountedCrash,
		"chunks end with their first job":    forgottenPart,
		"resent transactions are forgotten":  forgottenTx,
		"groups overtake":                    earlyGroup,
		"batches without a number":           blindBatch,
		"journals are parked unnoticed":      silentParking,
		"groups ignore old shards":           blindReshard,
		"unique keys are not restored":       lostKey,
		"expired jobs are not counted":       uncountedExpiry,
		"pages without comparing the item":   blindRecord,
		"canceled parts are not recorded":    unrecordedCancel,
		"unstarted jobs count crashes":       unannouncedCrash,
		"delayed jobs are overtaken":         unorderedDelay,
	} {
		t.Run(name, func(t *testing.T) {
			for i := range int64(fullSeeds) {
				seed := 1 + (skip[planted]+i)%fullSeeds
				if x := runSeed(seed, planted); x.failure != "" {
					t.Logf("seed %d: %s", seed, x.failure)
					return
				}
			}
			t.Fatal("not found")
		})
	}
}

func TestModelFindsDefectsOfTenants(t *testing.T) {
	t.Parallel()
	skip := map[defect]int64{uncountedTenant: 98}
	for name, planted := range map[string]defect{
		"lines are not searched for":            unsearchedLines,
		"jobs start outside their home":         unforwardedJobs,
		"other workers' claims are not counted": uncountedTenant,
	} {
		t.Run(name, func(t *testing.T) {
			for i := range int64(fullSeeds) {
				seed := tenantSeeds + (skip[planted]+i)%fullSeeds
				if x := runSeed(seed, planted); x.failure != "" {
					t.Logf("seed %d: %s", seed, x.failure)
					return
				}
			}
			t.Fatal("not found")
		})
	}
}

func TestLivenessFindsDefects(t *testing.T) {
	t.Parallel()
	for name, planted := range map[string]defect{
		"shards are not offered":         noOffer,
		"claims are not given back":      hoardedClaims,
		"draining workers keep shards":   hoardedShards,
		"retries stay with their worker": stickyRetry,
		"backoffs are forgotten":         lostBackoff,
		"retries go first":               retriesFirst,
		"priorities are ignored":         blindPriority,
		"delayed jobs are overtaken":     unorderedDelay,
	} {
		t.Run(name, func(t *testing.T) {
			failure := checkFleets(t, 1, 100, planted)
			require.NotEmpty(t, failure)
			t.Log(failure)
		})
	}
}
