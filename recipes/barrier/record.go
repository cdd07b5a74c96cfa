package barrier

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
)

// How a phase works
//
// A phase is one meeting of the members. A generation of a cyclic barrier or a phaser is one phase. That of a double
// barrier is two: the members gather to start, then work "inside" and meet again to finish.
//
// One key, the record, holds the settings, the number of the current phase, and how the previous phase ended. There is no
// coordinator. Any process changes the record, by compare-and-swap, so each decision is made once.
//
//	join ──► arrive ──► the last arrival writes the next record ──► all see it, and continue
//	           a loss or a failure marks the record as broken ──► all get ErrBroken, and leave ──► a new phase
//
// The steps are:
//
//  1. A member joins by creating a member key with its session's lease, and incrementing a counter of joins. If that makes
//     more members than parties, it removes the key again and waits for a free slot. If all earlier members are gone,
//     their counters are deleted first.
//  2. A member arrives by creating an arrival key, in a transaction that also counts the members and arrivals. While a
//     double barrier gathers, the join of step 1 is the arrival, and a roll call precedes step 3: see rollcall.go.
//  3. The member that finds enough arrivals writes the record of the next phase, with the list of the members, and deletes
//     the arrival keys. This is called a trip. It fails, and is considered again, if a member has joined or left since the
//     count. With an action, the record first names the member that runs it, and that member writes the trip afterwards.
//  4. Every process watches the record. A member continues when the record has a later phase than the one it waits for.
//  5. A member that leaves or withdraws deletes its keys and increments a counter of exits. One that dies only loses its
//     keys, with its lease. So the number of lost members is joins - exits - member keys. Every process watches the
//     deletion of member keys, then counts, and applies the [LossPolicy].
//  6. A phase is broken by writing the reason into the record: by a member that fails, or after a loss by any process. It
//     then admits no members. When the last member key is gone, any process deletes the counters and starts a new phase.

// LossPolicy determines what happens to a generation when a party is lost: its process died, its session ended, or its
// key was deleted. It does not apply to a party that withdraws or fails. All parties must use the same policy.
type LossPolicy uint8

// The policies.
const (
	// Break ends the generation with ErrBroken for all its parties. The next one starts when they have left. It is the
	// default. Between a double barrier's first roll call and its start, it acts as Wait.
	Break LossPolicy = iota
	// Wait keeps the slot open until another process takes it.
	Wait
	// Shrink continues without the lost party.
	Shrink
)

// String returns "break", "wait" or "shrink".
func (p LossPolicy) String() string {
	switch p {
	case Wait:
		return "wait"
	case Shrink:
		return "shrink"
	}
	return "break"
}

// The kinds of barrier that have members.
const (
	double = "double"
	cyclic = "cyclic"
	phaser = "phaser"
)

// terms are the settings that all members of a barrier must agree on. They can change only while it has no members.
type terms struct {
	Recipe  string     `json:"recipe"`
	Parties int64      `json:"parties,omitempty"` // 0 for a phaser
	OnLoss  LossPolicy `json:"on_loss"`
	Action  bool       `json:"action,omitempty"` // a trip has an action
}

// countsWithdrawals reports whether a member that has left affects the phase, so that one that has withdrawn must be told
// from it.
func (t terms) countsWithdrawals() bool {
	return t.Recipe == phaser || t.shrinksOnExit()
}

// shrinksOnExit reports whether an orderly exit lowers the number of parties.
func (t terms) shrinksOnExit() bool { return t.Recipe == cyclic && t.OnLoss == Shrink }

// String describes the terms.
func (t terms) String() string {
	s := fmt.Sprintf("%s barrier, %s on loss", t.Recipe, t.OnLoss)
	if t.Parties > 0 {
		s += fmt.Sprintf(", %d parties", t.Parties)
	}
	if t.Action {
		s += ", with an action"
	}
	return s
}

// record is the state of a barrier: the value of "<name>.gen". Every change is a compare-and-swap on its
// ModRevision, so each decision is made once, and a late request has no effect.
type record struct {
	terms
	// Phase counts the phases that have ended. It is the generation, except in a double barrier, whose
	// generation g gathers in phase 2g and is inside in phase 2g+1.
	Phase  uint64  `json:"phase"`
	Trip   *trip   `json:"trip,omitempty"`   // the end of the phase before; nil if it was broken or reset
	Acting *acting `json:"acting,omitempty"` // the phase is complete, and its action runs
	Broken *broken `json:"broken,omitempty"` // the phase will never be complete
	// RollCall is the latest roll call of a double barrier that gathers; nil until it has been full.
	RollCall *rollCall `json:"roll_call,omitempty"`
	// Abandoned has the latest phases that ended without being complete, in order. It may be absent although
	// there were such phases.
	Abandoned []uint64 `json:"abandoned,omitempty"`

	created client.Revision // of the key: a record that was deleted and made again is another barrier
}

// abandonedMax bounds record.Abandoned.
const abandonedMax = 32

// outcome is how a phase has ended.
type outcome uint8

const (
	completed outcome = iota
	abandoned
	forgotten // too many phases were abandoned since
)

// outcome returns how a phase before the record's has ended.
func (r *record) outcome(phase uint64) outcome {
	switch {
	case slices.Contains(r.Abandoned, phase), r.Phase == phase+1 && r.Trip == nil:
		return abandoned
	case len(r.Abandoned) == abandonedMax && phase < r.Abandoned[0]:
		return forgotten
	}
	return completed
}

// abandons reports whether the phase of an earlier record has ended without being completed.
func (r *record) abandons(earlier *record) bool {
	return r.created != earlier.created || r.Phase > earlier.Phase && (earlier.Broken != nil || r.outcome(earlier.Phase) != completed)
}

// abandonedWith returns Abandoned with one more phase.
func (r *record) abandonedWith(phase uint64) []uint64 {
	list := append(slices.Clone(r.Abandoned), phase)
	return list[max(0, len(list)-abandonedMax):]
}

// trip is a complete phase.
type trip struct {
	// At is the revision at which all members were seen to have arrived.
	At      client.Revision `json:"at"`
	Members []tripMember    `json:"members,omitempty"` // in the order in which they arrived
	// Departed is view.departed at that revision, if terms.shrinksOnExit. It may be absent even then.
	Departed int64 `json:"departed,omitempty"`
	// Vanished is view.vanished at that revision, if a double barrier has called the roll. Those are no losses inside.
	Vanished int64 `json:"vanished,omitempty"`
}

// tripMember is one member in a trip.
type tripMember struct {
	ID   string `json:"id"`
	Name string `json:"name"`
}

// acting is a trip whose action runs.
type acting struct {
	By string `json:"by"` // the member's id
	trip
}

// broken is why a phase cannot complete.
type broken struct {
	Reason string `json:"reason"`
	Action bool   `json:"action,omitempty"`
}

// inside says that the members of a double barrier are inside.
func (r *record) inside() bool { return r.Recipe == double && r.Phase%2 == 1 }

// gathers says that the members of a double barrier wait for the start.
func (r *record) gathers() bool { return r.Recipe == double && !r.inside() }

// actor returns the id of the member that runs the action or calls the roll, or "".
func (r *record) actor() string {
	switch {
	case r.Acting != nil:
		return r.Acting.By
	case r.RollCall != nil:
		return r.RollCall.By
	}
	return ""
}

// hasRoster says that the phase of a view ends with a list of who took part.
func (v *view) hasRoster() bool { return v.rec.Recipe != phaser && !v.rec.inside() }

// generation is the phase as the caller counts.
func (r *record) generation() uint64 { return generationOf(r.Recipe, r.Phase) }

func generationOf(recipe string, phase uint64) uint64 {
	if recipe == double {
		return phase / 2
	}
	return phase
}

func (r *record) encode() []byte {
	b, err := json.Marshal(r)
	if err != nil {
		panic(fmt.Sprintf("barrier: encode %+v: %v", r, err)) // it has numbers and strings only
	}
	return b
}

func decodeRecord(name string, b []byte) (*record, error) {
	var r record
	if err := json.Unmarshal(b, &r); err != nil || r.Recipe == "" {
		return nil, &ConflictError{Name: name, Theirs: "unrecognized data", Ours: "a barrier"}
	}
	return &r, nil
}

// recordOf decodes the record's key.
func recordOf(name string, kv client.KV) (*record, error) {
	r, err := decodeRecord(name, kv.Value)
	if err == nil {
		r.created = kv.CreateRevision
	}
	return r, err
}

// view is what one read, at one revision, says of a barrier.
type view struct {
	rec *record
	rev client.Revision // of the record's last change; 0 when there is none
	at  client.Revision // at which it was read

	joined    int64 // members that have joined since the counters were last deleted
	left      int64 // those of them that have left in order, or withdrawn
	withdrawn int64 // those that have withdrawn; counted only if terms.countsWithdrawals
	present   int64 // member keys that exist
	arrived   int64 // those of them that have arrived in this phase
	responded int64 // those of them that have responded to the roll call, while a double barrier gathers
	actorGone bool  // the key of record.actor does not exist

	roster       []client.KV // the first to arrive, in order; read only withRoster
	finishedGone int64       // members that finished inside a double barrier and are gone; read only withFinished
	earlierRuns  int64       // departed members that belong to earlier runs; read only withRoster
}

// gone counts the members whose keys no longer exist.
func (v *view) gone() int64 { return v.joined - v.present }

// departed counts the members that are gone and have not withdrawn.
func (v *view) departed() int64 { return v.gone() - v.withdrawn }

// countEarlierRuns sets earlierRuns, given a key under prefix for each member.
//
// A run is over when no member of its last trip remains. Its counters outlast it if a member of the next run has joined by
// then. They include the members of that trip, and those that had departed before it.
func (v *view) countEarlierRuns(members []client.KV, prefix string) {
	last := v.rec.Trip
	if !v.rec.shrinksOnExit() || last == nil {
		return
	}
	present := make(map[string]bool, len(members))
	for _, kv := range members {
		present[kv.Key[len(prefix):]] = true
	}
	if !slices.ContainsFunc(last.Members, func(m tripMember) bool { return present[m.ID] }) {
		v.earlierRuns = last.Departed + int64(len(last.Members))
	}
}

// vanished counts the members that are gone without an orderly exit. The counters show them, so no event has to be seen.
func (v *view) vanished() int64 { return v.gone() - v.left }

// lost counts the members that vanished before they had finished.
func (v *view) lost() int64 { return v.vanished() - v.finishedGone }

// isBrokenByLoss reports whether a loss breaks the phase. In a double barrier, those between the first roll call and the trip do not.
func (v *view) isBrokenByLoss() bool {
	r := v.rec
	switch {
	case r.OnLoss != Break, r.RollCall != nil:
		return false
	case r.inside() && r.Trip != nil:
		return v.lost() > r.Trip.Vanished
	}
	return v.lost() > 0
}

// setCounters takes the counts from the versions of the counter keys.
func (v *view) setCounters(k keys, counters []client.KV) {
	for _, kv := range counters {
		switch kv.Key {
		case k.joined:
			v.joined = kv.Version
		case k.left:
			v.left = kv.Version
		case k.withdrawn:
			v.withdrawn = kv.Version
		}
	}
}

// need is how many must have arrived for the phase to be complete.
func (v *view) need() int64 {
	r := v.rec
	switch {
	case r.inside():
		return v.present // a member that is inside cannot be replaced
	case r.Recipe == phaser:
		return v.present
	case r.OnLoss != Shrink:
		return r.Parties
	}
	departed := v.departed() - v.earlierRuns
	if r.Recipe == double {
		departed = v.lost() // while it gathers, every member that has left has withdrawn
	}
	return max(1, min(r.Parties, max(r.Parties-departed, v.present)))
}

// step is the change of the record that a view calls for.
type step uint8

const (
	stay          step = iota // none: the phase continues
	advance                   // all have arrived: write the trip and start the next phase
	claim                     // all have arrived, and a member must run the action
	breakPhase                // a member was lost under the policy Break
	restart                   // no members remain: delete their keys and start a new phase
	resetCounters             // all of a phaser's members have withdrawn: delete the counters and keep the phase
)

func (v *view) step() step {
	r := v.rec
	switch {
	case v.rev == 0:
		return stay
	case v.present == 0 && v.stale():
		return restart
	case r.Broken != nil:
		return stay
	case r.Acting != nil && v.actorGone:
		return claim
	case r.Acting != nil:
		return stay
	case v.isBrokenByLoss():
		return breakPhase
	case v.arrived < v.need():
		return stay
	case r.Recipe == phaser && v.joined == 0:
		return stay // no member has registered
	case r.Recipe == phaser && v.joined == v.withdrawn:
		return resetCounters
	case r.Action:
		return claim
	}
	return advance
}

// isComplete reports whether all have arrived, and the record does not say so yet.
func (v *view) isComplete() bool {
	what := v.step()
	return what == advance || what == claim && v.rec.Acting == nil
}

// stale reports whether new members cannot continue the phase after all its members are gone.
func (v *view) stale() bool {
	r := v.rec
	return r.Broken != nil || r.Acting != nil || r.inside() || r.Recipe != phaser && v.gone() > 0
}

// trip returns the completion of the phase by the members in the roster.
func (v *view) trip(prefix string) *trip {
	t := &trip{At: v.at, Members: make([]tripMember, len(v.roster))}
	for i, kv := range v.roster {
		t.Members[i] = tripMemberOf(kv, prefix)
	}
	if v.rec.shrinksOnExit() {
		t.Departed = v.departed()
	}
	if v.rec.RollCall != nil {
		t.Vanished = v.vanished()
	}
	return t
}

func tripMemberOf(kv client.KV, prefix string) tripMember {
	p := tripMember{ID: kv.Key[len(prefix):]}
	// A member with an invalid value still takes part, without a name.
	var b memberValue
	_ = json.Unmarshal(kv.Value, &b)
	p.Name = b.Name
	return p
}

// memberValue is the value of a member's keys.
type memberValue struct {
	Name     string `json:"name"`               // for people to read
	Responds bool   `json:"responds,omitempty"` // the member responds to the roll calls of a double barrier
}

// next returns the record after the present phase's end.
func (v *view) next(t *trip) *record {
	return &record{terms: v.rec.terms, Phase: v.rec.Phase + 1, Trip: t, Abandoned: v.rec.Abandoned, created: v.rec.created}
}

// fresh returns the record of a phase that begins without members.
func (v *view) fresh(t terms) *record {
	next := &record{terms: t}
	if v.rec != nil {
		next.Phase, next.Abandoned, next.created = v.rec.Phase+1, v.rec.abandonedWith(v.rec.Phase), v.rec.created
	}
	if t.Recipe == double && next.Phase%2 == 1 {
		next.Phase++
	}
	return next
}

// detailNeeded returns what must be read before the step of v is taken.
func (v *view) detailNeeded() detail {
	switch {
	case v.isComplete() && v.hasRoster():
		return withRoster
	case v.step() == breakPhase && v.rec.inside():
		return withFinished
	}
	return countsOnly
}
