//go:build chaos

package chaos_test

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// keys returns the keys below a prefix, without it, with their versions.
func (f *fleet) keys(prefix string) map[string]int64 {
	out := map[string]int64{}
	for from := prefix; ; {
		res, err := f.plain.Get(f.ctx, from, client.Range(prefix+"~"), client.Limit(1000))
		require.NoError(f.t, err)
		for _, kv := range res.KVs {
			out[strings.TrimPrefix(kv.Key, prefix)] = kv.Version
			from = kv.Key + "\x00"
		}
		if !res.More {
			return out
		}
	}
}

// judge holds what must be, and tells what has happened.
func (f *fleet) judge() {
	effects := f.keys("effect/")
	lost, double := 0, len(f.keys("double/"))
	for name := range f.known {
		if strings.HasPrefix(name, jobKills) {
			continue
		}
		if effects[name] == 0 {
			lost++
			f.t.Errorf("%s is lost", name)
		}
	}
	for name, version := range effects {
		if version != 1 {
			double++
			f.t.Errorf("%s had %d effects", name, version)
		}
		if strings.HasPrefix(name, jobCron) {
			f.counts["ticks of the cron entry"]++
		}
	}
	killers := 0
	for in, err := range f.queue.Items(f.ctx, queue.Filter{State: queue.Dead}) {
		require.NoError(f.t, err)
		killers++
		require.Contains(f.t, in.LastError, "workers died", "%+v", in)
	}
	disorder := slices.Sorted(maps.Keys(f.keys("disorder/")))
	early, alone, others := f.redelivered()
	for _, what := range slices.Sorted(maps.Keys(f.counts)) {
		f.t.Logf("%7d %s", f.counts[what], what)
	}
	f.t.Logf("%7d effects; %d lost, %d double, %d out of order, %d too early, %d killers among the dead letters", len(effects), lost, double, len(disorder), early, killers)
	f.t.Logf("%7d jobs of workers that were killed alone were started again, at the latest %v after the kill (TTL %v)",
		alone.jobs, alone.longest.Round(time.Millisecond), fleetTTL)
	f.t.Logf("%7d where a job ended another worker at about that time, at the latest %v after the kill", others.jobs, others.longest.Round(time.Millisecond))
	require.Zero(f.t, double)
	for _, what := range disorder {
		name, _, _ := strings.Cut(what, " ")
		f.t.Errorf("%s (put in for sure: %v)", what, f.known[name])
	}
	require.Zero(f.t, early)
	require.Equal(f.t, f.counts["put in: "+jobKills], killers)
	require.LessOrEqual(f.t, alone.longest, fleetTTL+*fleetLate)
	// A job that kills workers takes so many of them, one after the other, and what they had taken over waits each time.
	require.LessOrEqual(f.t, others.longest, (fleetCrashes+1)*fleetTTL+*fleetLate)
	if *fleetFor >= 5*time.Minute { // in a shorter run, chance may leave none
		require.GreaterOrEqual(f.t, alone.jobs, int(fleetFor.Minutes()), "jobs of workers that were killed alone")
	}
	f.enough(len(effects), alone.jobs+others.jobs)
}

// fleetDelays is how long jobs of killed workers have waited.
type fleetDelays struct {
	jobs    int
	longest time.Duration
}

func (d *fleetDelays) add(took time.Duration) { d.jobs, d.longest = d.jobs+1, max(d.longest, took) }

// alone says that no other worker has died so shortly before the kill that its session may have lasted, or within the time for the jobs to come again.
func (k fleetKill) alone(deaths []int64) bool {
	return !slices.ContainsFunc(deaths, func(at int64) bool {
		return k.at-int64(fleetTTL+time.Second) <= at && at <= k.at+int64(fleetTTL+*fleetLate)
	})
}

// redelivered tells how long it took until jobs of workers that had died were started again: alone,
// and together with others.
func (f *fleet) redelivered() (early int, alone, others fleetDelays) {
	var deaths []int64
	starts := map[string][]int64{}
	for _, e := range f.log {
		switch e.What {
		case "start":
			starts[e.Name] = append(starts[e.Name], e.At)
			if strings.HasPrefix(e.Name, jobKills) {
				deaths = append(deaths, e.At)
			}
		case "early":
			early++
		}
	}
	for _, k := range f.kills {
		for name := range k.open {
			i := slices.IndexFunc(starts[name], func(at int64) bool { return at > k.at })
			if i < 0 {
				continue // it had ended
			}
			took := time.Duration(starts[name][i] - k.at)
			if !k.alone(deaths) {
				others.add(took)
				continue
			}
			alone.add(took)
			if took > fleetTTL+*fleetLate {
				f.t.Errorf("%s came again %v after its worker had been killed", name, took.Round(time.Millisecond))
			}
		}
	}
	return early, alone, others
}

// enough fails if too little has happened: a quiet run is no pass.
func (f *fleet) enough(effects, again int) {
	share := fleetFor.Seconds() / 60
	for what, least := range map[string]float64{
		"fault: worker killed": 4, "fault: worker stopped for longer than its TTL": 1, "resharded": 1, "redriven": 20,
		"ticks of the cron entry": 10, "put in: " + jobGroup: 100, "put in: " + jobPacked: 200, "put in: message": 300,
	} {
		require.GreaterOrEqual(f.t, float64(f.counts[what]), least*share, what)
	}
	require.GreaterOrEqual(f.t, f.counts["fault: member killed"]+f.counts["fault: member stopped"]+f.counts["fault: member cut off"], int(share))
	require.Greater(f.t, float64(effects), 1000*share)
	require.Greater(f.t, float64(again), share)
}
