package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// History maps a topic's revisions to times and sizes. Package retention maintains it. Times are Unix milliseconds.
type History struct {
	// At and Revision are the clock reading and the revision at the start of the latest trimming pass.
	At       int64           `json:"at"`
	Revision client.Revision `json:"revision"`
	// Trimmed is where the topic begins: the end of the last segment that was cut.
	Trimmed Segment `json:"trimmed"`
	// No key is left below Deleted, nor any that was created up to Swept.
	Deleted  string          `json:"deleted"`
	Swept    client.Revision `json:"swept,omitempty"`
	Segments []Segment       `json:"segments"`
	// Overhead is what the segments' Bytes include for each record. If it is absent, they include none.
	Overhead int64 `json:"overhead,omitempty"`

	// Clock is the latest time that is trusted, and Jump a reading that disagrees with it. Rewound is how far Clock was
	// last set back.
	Clock   int64 `json:"clock,omitempty"`
	Jump    Jump  `json:"jump,omitzero"`
	Rewound int64 `json:"rewound,omitempty"`
}

// Segment is the records that were committed after the previous segment.
type Segment struct {
	Until client.Revision `json:"until"`
	At    int64           `json:"at"` // no record is younger
	// Floor is an id below all records that were committed later.
	Floor string `json:"floor"`
	// Messages and Bytes are zero if they have not been counted.
	Messages int64 `json:"messages"`
	Bytes    int64 `json:"bytes"`
}

// Jump is a clock reading that is not trusted yet. It dates the segments after a revision.
type Jump struct {
	At    int64           `json:"at"`
	After client.Revision `json:"after"`
}

// Encode returns the value of the history's key.
func (h *History) Encode() []byte { return encode(*h) }

// End returns the position after the segment.
func (s Segment) End() sequence.Position { return sequence.Position{Revision: s.Until, From: s.Floor} }

// Previous returns the segment before number i, which may be len(h.Segments).
func (h *History) Previous(i int) *Segment {
	if i == 0 {
		return &h.Trimmed
	}
	return &h.Segments[i-1]
}

// before returns the last of the leading segments that satisfy ok.
func (h *History) before(ok func(Segment) bool) Segment {
	n := 0
	for n < len(h.Segments) && ok(h.Segments[n]) {
		n++
	}
	return *h.Previous(n)
}

// Counted is written with each cut of the history whose losses are counted. It may be absent, or behind the history.
type Counted struct {
	Until     client.Revision `json:"until"`               // History.Trimmed.Until after that cut
	Uncounted client.Revision `json:"uncounted,omitempty"` // see State.Uncounted
}

// Encode returns the value of its key.
func (c Counted) Encode() []byte { return encode(c) }

// State is a topic's settings, floor and history at one revision.
type State struct {
	Revision   client.Revision
	Retention  Retention
	Overhead   int64 // see Handle.RecordOverhead
	Floor      string
	FloorMod   client.Revision
	History    History
	HistoryMod client.Revision // zero before the first pass
	// Uncounted is the revision up to which a pass last trimmed without storing losses, as one on a full store does.
	Uncounted client.Revision
}

// State reads the topic's state, and updates the retention of its handle.
func (t *Topic) State(ctx context.Context) (State, error) {
	results, err := t.readInEpoch(ctx, t.getState()...)
	if err != nil {
		return State{}, err
	}
	return t.parseState(results)
}

// stateReads is the length of getState.
const stateReads = 4

func (t *Topic) getState() []sharedread.Read {
	k := &t.Keys
	return []sharedread.Read{sharedread.Key(k.Settings), sharedread.Key(k.Floor), sharedread.Key(k.History), sharedread.Key(k.Counted)}
}

// parseState parses the results of getState. It returns ErrNoTopic unless they are those of this incarnation.
func (t *Topic) parseState(results []*client.GetResult) (_ State, err error) {
	revision := results[0].Revision
	settings, floor := results[0].KVs, results[1].KVs
	if len(settings) == 0 || settings[0].CreateRevision != t.Created || len(floor) == 0 {
		return State{}, ErrNoTopic
	}
	if _, err := t.handle.observe(t.Epoch, revision, settings); err != nil {
		return State{}, err
	}
	s := State{
		Revision: revision, Retention: t.handle.Retention(), Overhead: int64(t.handle.RecordOverhead()),
		Floor: string(floor[0].Value), FloorMod: floor[0].ModRevision,
	}
	for _, kv := range results[2].KVs {
		s.HistoryMod, err = kv.ModRevision, json.Unmarshal(kv.Value, &s.History)
	}
	var counted Counted
	for _, kv := range results[3].KVs {
		err = errors.Join(err, json.Unmarshal(kv.Value, &counted))
	}
	if s.Uncounted = counted.Uncounted; s.History.Trimmed.Until > counted.Until {
		s.Uncounted = s.History.Trimmed.Until
	}
	if err != nil {
		return State{}, fmt.Errorf("history: %w", err)
	}
	return s, nil
}
