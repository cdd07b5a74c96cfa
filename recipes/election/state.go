package election

import (
	"cmp"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// electionState is an election's candidates and leader at one revision. It is pure: it follows from the stored keys alone.
//
// The oldest candidate leads, unless it yields to a successor. A leader keeps leading as long as its key exists. The
// candidates apply the same rule to themselves, in [candidateRule].
type electionState struct {
	keys       keys
	revision   client.Revision
	candidates map[string]client.KV // by the last part of their keys
	records    map[string]record    // likewise
	next       succession
	leader     string // the last part of the leader's key; empty while there is none
	term       client.Revision
}

// load starts from what a read of the whole election found.
//
// The read does not show how long the oldest candidate has been first. If another outranks it, it may be about to yield,
// or may have led since before the other joined. It counts as the leader, because yielding takes only a moment.
// A handover leaves no such doubt: the successor is named when a leader's key is deleted, so a candidate that it skips has
// not led.
func (s *electionState) load(rev client.Revision, kvs []client.KV) {
	s.revision = rev
	s.candidates = make(map[string]client.KV)
	s.records = make(map[string]record)
	s.next = succession{}
	for _, kv := range kvs {
		s.set(kv)
	}
	if s.leads() {
		return
	}
	s.leader, s.term = "", 0
	if first, ok := s.first(); ok && !s.skips(first) {
		s.leader, s.term = first, s.candidates[first].CreateRevision
	}
}

// apply takes the events of one revision. Call decide afterwards.
func (s *electionState) apply(rev client.Revision, events []client.Event) {
	s.revision = rev
	for _, ev := range events {
		if ev.Type == client.EventDelete {
			s.drop(ev.KV.Key)
		} else {
			s.set(ev.KV)
		}
	}
}

// needsRanking reports whether the result of decide depends on the records and the named successor.
func (s *electionState) needsRanking() bool { return !s.leads() && len(s.candidates) > 0 }

// setRanking replaces the records and the named successor.
func (s *electionState) setRanking(kvs []client.KV) {
	clear(s.records)
	s.next = succession{}
	for _, kv := range kvs {
		s.set(kv)
	}
}

// decide determines who leads.
func (s *electionState) decide() {
	if s.leads() {
		return
	}
	s.leader, s.term = "", 0
	if first, ok := s.first(); ok && s.successor(first) == "" {
		s.leader, s.term = first, s.candidates[first].CreateRevision
	}
}

func (s *electionState) set(kv client.KV) {
	if id, ok := s.keys.candidateID(kv.Key); ok {
		// A candidate that was taken off its lease keeps its place until it has removed its key.
		if k, _ := leasedkey.Judge(s.keys.candidates(), kv); k == leasedkey.Contender {
			s.candidates[id] = kv
		}
	} else if id, ok := s.keys.recordID(kv.Key); ok {
		s.records[id] = decodeRecord(kv.Value)
	} else if kv.Key == s.keys.next() {
		s.next = decodeSuccession(kv.Value)
	}
}

func (s *electionState) drop(key string) {
	if id, ok := s.keys.candidateID(key); ok {
		delete(s.candidates, id)
	} else if id, ok := s.keys.recordID(key); ok {
		delete(s.records, id)
	} else if key == s.keys.next() {
		s.next = succession{}
	}
}

// leads reports whether the last known leader still leads.
func (s *electionState) leads() bool {
	kv, ok := s.candidates[s.leader]
	return ok && kv.CreateRevision == s.term
}

// first returns the oldest candidate.
func (s *electionState) first() (id string, ok bool) {
	oldest := client.Revision(1<<63 - 1)
	for candidate, kv := range s.candidates {
		if kv.CreateRevision < oldest {
			id, oldest, ok = candidate, kv.CreateRevision, true
		}
	}
	return id, ok
}

// successor returns the candidate to which id yields, or "" if there is none. A named successor outranks priority.
// Candidates without a record never yield: they are clients of etcd.
func (s *electionState) successor(id string) string {
	own, ours := s.records[id]
	if !ours {
		return ""
	}
	if s.hasNamed() {
		if s.next.To == id {
			return ""
		}
		return s.next.To
	}
	for _, rival := range rivals(s.records, own.Priority) {
		if _, ok := s.candidates[rival]; ok {
			return rival
		}
	}
	return ""
}

// hasNamed reports whether a successor is named, and is still a candidate.
func (s *electionState) hasNamed() bool {
	kv, ok := s.candidates[s.next.To]
	return ok && kv.CreateRevision == client.Revision(s.next.Term)
}

// skips reports whether a handover makes id yield.
func (s *electionState) skips(id string) bool { return s.hasNamed() && s.successor(id) != "" }

// yielding reports whether there are candidates but no leader, because the oldest has yet to yield.
func (s *electionState) yielding() bool { return s.leader == "" && len(s.candidates) > 0 }

// nextLeader returns the candidate that would lead if none of them had led yet.
func (s *electionState) nextLeader() (id string, ok bool) {
	first, ok := s.first()
	return cmp.Or(s.successor(first), first), ok
}

// ledBy reports whether c leads, in the same term.
func (s *electionState) ledBy(c Candidate) bool {
	return s.leader != "" && s.candidates[s.leader].Key == c.Key && fence.Token(s.term) == c.Term
}

// waiter returns the oldest candidate with the ID that does not lead.
func (s *electionState) waiter(id string) (Candidate, bool) {
	for _, c := range s.ordered() {
		if c.answersTo(id) && !c.Leads {
			return c, true
		}
	}
	return Candidate{}, false
}

// rivals returns the candidates whose records have a higher priority, the highest first.
func rivals(records map[string]record, priority int) []string {
	var ids []string
	for id, rec := range records {
		if rec.Priority > priority {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b string) int {
		return cmp.Or(cmp.Compare(records[b].Priority, records[a].Priority), cmp.Compare(a, b))
	})
	return ids
}

// candidate describes one candidate.
func (s *electionState) candidate(id string) Candidate {
	kv := s.candidates[id]
	rec, ours := s.records[id]
	c := Candidate{
		ID: id, Key: kv.Key, Lease: kv.Lease, Term: fence.Token(kv.CreateRevision), Proposal: kv.Value,
		Priority: rec.Priority, Preempts: rec.Preempts, Leads: id == s.leader, Ours: ours,
	}
	if rec.ID != "" {
		c.ID = rec.ID
	}
	return c
}

// ordered returns all candidates, the oldest first.
func (s *electionState) ordered() []Candidate {
	out := make([]Candidate, 0, len(s.candidates))
	for id := range s.candidates {
		out = append(out, s.candidate(id))
	}
	slices.SortFunc(out, func(a, b Candidate) int { return cmp.Compare(a.Term, b.Term) })
	return out
}
