package conn

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

const (
	// revisionsPerEntry is more than one raft entry can add to the revision: one on etcd, a batch of commands on Latchkey.
	revisionsPerEntry = 1 << 18
	// statusSkew is how many entries may be applied while a member collects the fields of its status.
	statusSkew = 64
)

// clusterID names a cluster. Zero fields are unknown.
type clusterID struct {
	id       uint64 // etcd's cluster id, a hash of flags that different clusters can share
	identity string // Latchkey's random identity
}

// String returns the form that Config.ClusterID takes.
func (c clusterID) String() string {
	if c.identity == "" {
		return strconv.FormatUint(c.id, 16)
	}
	return fmt.Sprintf("%x/%s", c.id, c.identity)
}

// parsePin parses Config.ClusterID. "" is no pin.
func parsePin(text string) (clusterID, error) {
	if text == "" {
		return clusterID{}, nil
	}
	hex, identity, hasIdentity := strings.Cut(strings.TrimSpace(text), "/")
	id, err := strconv.ParseUint(hex, 16, 64)
	if err != nil || id == 0 || hasIdentity && identity == "" {
		return clusterID{}, fmt.Errorf("Config.ClusterID is %q; use the value of Client.ClusterID, or a cluster id in hexadecimal", text)
	}
	return clusterID{id, identity}, nil
}

// differs reports whether c and other are certainly different clusters.
func (c clusterID) differs(other clusterID) bool {
	return c.id != 0 && other.id != 0 && c.id != other.id || c.identity != "" && other.identity != "" && c.identity != other.identity
}

// proves reports whether c and other are certainly the same cluster.
func (c clusterID) proves(other clusterID) bool { return c.identity != "" && c == other }

// allows reports whether the pin c accepts a cluster. A pin with an identity accepts no cluster without one.
func (c clusterID) allows(other clusterID) bool {
	return c.id == 0 || c.id == other.id && (c.identity == "" || c.identity == other.identity)
}

// position is where a cluster stood at one moment. Zero fields are unknown.
type position struct {
	clusterID
	revision    int64
	index, term uint64 // of the raft log
}

// discontinuity says why now cannot be a later position in the history that had reached last and the revision seen, or
// returns "" if it can. A restore on etcd keeps the cluster id, but starts a new raft log and loses or skips revisions.
func discontinuity(last position, seen int64, now position) string {
	seen = max(seen, last.revision)
	switch {
	case last.differs(now.clusterID):
		return fmt.Sprintf("the cluster id changed from %v to %v", last.clusterID, now.clusterID)
	case now.revision == 0:
		return ""
	case now.revision < seen:
		return fmt.Sprintf("the revision went back from %d to %d", seen, now.revision)
	case now.term != 0 && now.term < last.term:
		return fmt.Sprintf("the raft term went back from %d to %d", last.term, now.term)
	case now.index == 0 || last.index == 0:
		return ""
	case now.index < last.index:
		return fmt.Sprintf("the raft index went back from %d to %d", last.index, now.index)
	case uint64(now.revision-last.revision)/revisionsPerEntry > now.index-last.index+statusSkew:
		return fmt.Sprintf("the revision jumped from %d to %d", last.revision, now.revision)
	}
	return ""
}

// advance returns the more recent of two positions of one history, with all that is known of its id.
func (p position) advance(now position) position {
	id := clusterID{cmp.Or(p.id, now.id), cmp.Or(p.identity, now.identity)}
	if now.revision > p.revision || now.revision == p.revision && now.index >= p.index {
		p = now
	}
	p.clusterID = id
	return p
}
