package barrier

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// inspectMax limits the participants that Inspect lists.
const inspectMax = 4096

// ErrNotFound means that no barrier or latch has the name.
var ErrNotFound = errors.New("barrier not found")

// Info is the state of a barrier or latch at one revision.
type Info struct {
	Name string
	// Kind is "double", "cyclic", "phaser" or "latch".
	Kind string
	// Arrived is the number of arrivals or counts so far, out of Needed.
	Arrived, Needed int
	// Participants are the parties in the order in which they joined, or the ids that a
	// latch has counted; at most 4,096.
	Participants []Participant

	// Generation and the fields after it do not apply to a latch.
	Generation uint64
	OnLoss     LossPolicy
	Inside     bool   // a double barrier's parties are inside, so Arrived counts those leaving
	Broken     string // why the generation cannot complete; empty if it can
}

// Participant is a party of a barrier, or an id that a latch has counted.
type Participant struct {
	ID      string
	Name    string // as given by WithMember
	Arrived bool   // before the start of a double barrier, false only for a party that does not respond
}

// Inspect returns the state of the double barrier, cyclic barrier, phaser or latch with
// the name, [ErrNotFound] or [ErrName]. It does not take part and writes nothing. It is a request.
func Inspect(ctx context.Context, c *client.Client, name string) (Info, error) {
	if err := layout.CheckBarrierName(ErrName, name); err != nil {
		return Info{}, err
	}
	k := keysOf(name)
	counted := name + layout.LatchDoneDir
	list := func(prefix string) client.Op {
		return client.OpGet(prefix, client.Prefix(), client.Ascending(client.ByCreateRevision), client.Limit(inspectMax))
	}
	res, err := c.Txn().If(client.Exists(k.record)).
		Then(client.OpGet(k.record), list(k.members), list(k.arrivals), client.OpGet(k.counters, client.Prefix())).
		Else(client.OpGet(name+layout.LatchCountSuffix), client.OpGet(counted, client.Prefix(), client.Limit(inspectMax))).
		Commit(ctx)
	var info Info
	switch {
	case err != nil:
	case res.Succeeded:
		info, err = barrierInfo(res.Results, k)
	default:
		info, err = latchInfo(res.Results[0].Get, res.Results[1].Get, counted)
	}
	if err != nil {
		return Info{}, fmt.Errorf("inspect barrier %q: %w", name, err)
	}
	info.Name = name
	return info, nil
}

func barrierInfo(results []client.OpResult, k keys) (Info, error) {
	rec, err := decodeRecord("", results[0].Get.KVs[0].Value)
	if err != nil {
		return Info{}, ErrNotFound
	}
	v := view{rec: rec, present: results[1].Get.Count}
	v.setCounters(k, results[3].Get.KVs)
	v.countEarlierRuns(results[1].Get.KVs, k.members)
	info := Info{Kind: rec.Recipe, Needed: int(v.need()), Generation: rec.generation(), OnLoss: rec.OnLoss, Inside: rec.inside()}
	if rec.Broken != nil {
		info.Broken = rec.Broken.Reason
	}
	arrived := make(map[string]bool)
	for _, kv := range results[2].Get.KVs {
		arrived[strings.TrimPrefix(kv.Key, k.arrivals)] = true
	}
	for _, kv := range results[1].Get.KVs {
		at := tripMemberOf(kv, k.members)
		// At a double barrier that gathers, to be a member is to have arrived, unless a response is overdue.
		isOverdue := rec.RollCall != nil && rec.RollCall.Lapsed && kv.CreateRevision <= rec.RollCall.At
		p := Participant{ID: at.ID, Name: at.Name, Arrived: arrived[at.ID] || rec.gathers() && !isOverdue}
		if p.Arrived {
			info.Arrived++
		}
		info.Participants = append(info.Participants, p)
	}
	return info, nil
}

func latchInfo(count, counted *client.GetResult, prefix string) (Info, error) {
	if len(count.KVs) == 0 {
		return Info{}, ErrNotFound
	}
	n, err := strconv.Atoi(string(count.KVs[0].Value))
	if err != nil || n < 1 {
		return Info{}, ErrNotFound
	}
	info := Info{Kind: "latch", Needed: n, Arrived: int(counted.Count)}
	for _, kv := range counted.KVs {
		info.Participants = append(info.Participants, Participant{ID: strings.TrimPrefix(kv.Key, prefix), Arrived: true})
	}
	return info, nil
}
