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
	if first, ok := s.first(); ok {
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
	if kv, ok := s.candidates[s.next.To]; ok && kv.CreateRevision == client.Revision(s.next.Term) {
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
