package barrier

import (
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// Arrival describes a completed generation. It is the same for all parties, except for Index.
type Arrival struct {
	Generation uint64
	// Index is the party's position in the order of arrival, from 0. Use it to divide work.
	Index int
	// Parties is how many took part.
	Parties int
	// Members are their names in the order of arrival, as given by WithMember.
	Members []string
	// Token is a fencing token: the revision at which the generation was complete,
	// larger than that of every earlier one. All parties have the same.
	Token fence.Token
}

func newArrival(m *member, rec *record, rev client.Revision, t *trip) Arrival {
	return Arrival{
		Generation: rec.generation(), Index: m.index(t), Parties: len(t.Members), Token: fence.Token(rev),
		Members: slices.Clone(m.watch.rosters.of(t).names),
	}
}

// roster is the member list of a trip, indexed once for all members of a process.
type roster struct {
	trip  *trip
	names []string
	index map[string]int // by id
}

// rosterCache keeps the roster that was asked for last, because all members ask for the same one. Trips are compared by
// pointer. A roster never changes, and callers must not change it. The zero value is ready for use.
type rosterCache struct {
	mu   sync.Mutex // protects last
	last roster
}

// of returns the roster of a trip.
func (c *rosterCache) of(t *trip) roster {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.trip != t {
		c.last = roster{trip: t, names: make([]string, len(t.Members)), index: make(map[string]int, len(t.Members))}
		for i, p := range t.Members {
			c.last.names[i] = p.Name
			c.last.index[p.ID] = i
		}
	}
	return c.last
}
